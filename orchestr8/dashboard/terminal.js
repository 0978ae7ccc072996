// Connects xterm.js to a shell in a container, using the protocol of `kubectl exec`.
import { path } from "./lib/addresses.js";
import { api } from "./lib/api.js";
import { byId } from "./lib/dom.js";
import { Terminal } from "./vendor/xterm/xterm.js";
import { FitAddon } from "./vendor/xterm-addon-fit/addon-fit.js";

const [STDIN, STDOUT, STATUS, SIZE] = [0, 1, 3, 4]; // the first byte of each message
const SHELL = "export TERM=xterm-256color; command -v bash >/dev/null && exec bash || exec sh";
const MESSAGE_BYTES = 32 * 1024;
const UNDRAWN_BYTES = 16 * 1024 * 1024; // browsers cannot apply backpressure to a WebSocket

const { namespace = "", pod = "", container = "" } = Object.fromEntries(new URLSearchParams(location.search));
const screen = byId("screen", HTMLElement);
const state = byId("state", HTMLElement);
const reader = byId("reader", HTMLInputElement);
const terminal = new Terminal({ fontFamily: "ui-monospace, monospace", fontSize: 14, minimumContrastRatio: 4.5 });
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(screen);
terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
reader.onchange = () => (terminal.options.screenReaderMode = reader.checked);
new ResizeObserver(() => fit.fit()).observe(screen);

const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
for (const word of ["sh", "-c", SHELL]) query.append("command", word);
const socket = api.socket(`${path("Pod", namespace, pod, "exec")}?${query}`, ["v5.channel.k8s.io"]);
socket.binaryType = "arraybuffer";

function send(channel, bytes) {
  for (let at = 0; at < bytes.length && socket.readyState === WebSocket.OPEN; at += MESSAGE_BYTES) {
    socket.send(Uint8Array.of(channel, ...bytes.subarray(at, at + MESSAGE_BYTES)));
  }
}

const encoder = new TextEncoder();
const sendSize = () => send(SIZE, encoder.encode(JSON.stringify({ Width: terminal.cols, Height: terminal.rows })));
terminal.onData((text) => send(STDIN, encoder.encode(text)));
terminal.onBinary((text) =>
  send(
    STDIN,
    Uint8Array.from(text, (each) => each.charCodeAt(0)),
  ),
);
terminal.onResize(sendSize);

let ending = "The shell could not be opened.";
let undrawn = 0;
socket.onopen = () => {
  ending = "The connection was lost.";
  state.textContent = "Connected";
  sendSize();
  terminal.focus();
};
socket.onmessage = ({ data }) => {
  const [channel, bytes] = [new Uint8Array(data)[0], new Uint8Array(data, 1)];
  if (channel === STATUS) {
    const { status, message } = JSON.parse(new TextDecoder().decode(bytes));
    ending = status === "Success" ? "The shell has exited." : `The shell has exited: ${message}`;
  } else if (channel === STDOUT && undrawn > UNDRAWN_BYTES) {
    ending = "The shell was closed because its output was faster than the browser can render.";
    socket.close();
  } else if (channel === STDOUT) {
    undrawn += bytes.length;
    terminal.write(bytes, () => (undrawn -= bytes.length));
  }
};
socket.onclose = () => {
  state.textContent = ending;
  terminal.options.disableStdin = true;
};
