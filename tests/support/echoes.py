"""Echo backends on 127.0.0.0/8 that return their name and the request, over HTTP/1.1, WebSocket and HTTP/2.

They honour the headers ``x-echo-delay: SECONDS`` and ``x-echo-set-header: Name:value,Name:value``. At ``/stream``, they
echo each chunk of the request body as it arrives. Below ``/crash/``, they record the request in ``crashes`` and close
the connection: ``/crash/early`` before reading the body, ``/crash/reset`` with a TCP reset, ``/crash/midway`` after the
response's headers, and any other path without responding.
"""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
import struct
import tempfile
import threading

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h11
import wsproto
import wsproto.events

from orchestr8.master.ingress.routes.model import Certificate


def load_certificate(context: ssl.SSLContext, certificate: Certificate) -> None:
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(certificate.chain + certificate.key)
        file.flush()
        context.load_cert_chain(file.name)


def joined(headers) -> dict[str, str]:
    """Return headers by lowercase name, with repeated values joined by commas."""
    found: dict[str, str] = {}
    for raw_name, raw_value in headers:
        name, value = (each.decode() if isinstance(each, bytes) else each for each in (raw_name, raw_value))
        found[name.lower()] = f"{found[name.lower()]},{value}" if name.lower() in found else value
    return found


class _ClosingSocket(ssl.SSLSocket):
    """A socket that closes itself, because ``wrap_socket`` leaks it if the peer resets before the handshake."""

    def __del__(self) -> None:
        self.close()


class Echoes:
    def __init__(self) -> None:
        self._sockets: set[socket.socket] = set()
        self._ended = threading.Event()
        self.crashes: list[str] = []

    def __enter__(self) -> Echoes:
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for each in list(self._sockets):
            with contextlib.suppress(OSError):
                socket.socket.shutdown(each, socket.SHUT_RDWR)

    def start(
        self,
        name: str,
        *,
        http2: bool = False,
        tls: Certificate | None = None,
        clients: str = "",
        address: tuple[str, int] = ("127.0.0.1", 0),
    ) -> tuple[str, int]:
        """Start a backend and return its address. ``clients`` is the PEM of a CA whose client certificates it
        requires.
        """
        context = None
        if tls is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.sslsocket_class = _ClosingSocket
            load_certificate(context, tls)
            context.set_alpn_protocols(["h2" if http2 else "http/1.1"])
            context.sni_callback = lambda connection, asked, _: setattr(connection, "asked_name", asked)
            if clients:
                context.verify_mode = ssl.CERT_REQUIRED
                context.load_verify_locations(cadata=clients)
        listener = socket.create_server(address)
        self._sockets.add(listener)
        threading.Thread(target=self._accept, args=(listener, name, http2, context), daemon=True).start()
        return listener.getsockname()[:2]

    def _accept(self, listener, *how) -> None:
        with listener, contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(listener.accept()[0], *how), daemon=True).start()

    def _serve(self, peer, name, http2, context) -> None:
        with contextlib.suppress(OSError, h11.ProtocolError, h2.exceptions.ProtocolError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            peer = context.wrap_socket(peer, server_side=True) if context else peer
            self._sockets.add(peer)
            (self._http2 if http2 else self._http1)(peer, name)
        self._sockets.discard(peer)
        peer.close()

    def _crash(self, peer, path) -> None:
        self.crashes.append(path)
        if path.startswith("/crash/reset"):
            peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        raise ConnectionAbortedError

    def _answer(self, peer, name, method, path, host, headers) -> tuple[list[tuple[str, str]], bytes]:
        if path.startswith("/crash/"):
            self._crash(peer, path)
        self._ended.wait(float(headers.get("x-echo-delay", 0)))
        seen = {"backend": name, "method": method, "path": path, "host": host, "headers": headers}
        seen["peer_port"] = peer.getpeername()[1]
        body = json.dumps({**seen, "server_name": getattr(peer, "asked_name", None) or ""}).encode()
        asked = [each.partition(":") for each in headers.get("x-echo-set-header", "").split(",") if each]
        more = [(header.strip().lower(), value.strip()) for header, _, value in asked]
        return [("x-echo-backend", name), *more], body

    def _http1(self, peer, name) -> None:
        http = h11.Connection(h11.SERVER, max_incomplete_event_size=1 << 17)
        while not isinstance(event := http.next_event(), h11.ConnectionClosed):
            if event is h11.NEED_DATA:
                http.receive_data(peer.recv(65536))
            elif isinstance(event, h11.Request):
                request, headers, streams = event, joined(event.headers), event.target == b"/stream"
                if headers.get("upgrade") == "websocket":
                    _websocket(peer, request)
                    return
                if streams or request.target.startswith(b"/crash/midway"):
                    peer.sendall(http.send(h11.Response(status_code=200, headers=[])))
                elif http.they_are_waiting_for_100_continue:
                    peer.sendall(http.send(h11.InformationalResponse(status_code=100, headers=[])))
                if request.target.startswith(b"/crash/early"):
                    self._crash(peer, request.target.decode())
            elif isinstance(event, h11.Data) and streams:
                peer.sendall(http.send(h11.Data(event.data)))
            elif isinstance(event, h11.EndOfMessage):
                if not streams:
                    method, path = request.method.decode(), request.target.decode()
                    more, body = self._answer(peer, name, method, path, headers.get("host", ""), headers)
                    head = http.send(h11.Response(status_code=200, headers=[*more, ("content-length", str(len(body)))]))
                    peer.sendall(head + (b"" if method == "HEAD" else http.send(h11.Data(body))))
                peer.sendall(http.send(h11.EndOfMessage()))
                http.start_next_cycle()

    def _http2(self, peer, name) -> None:
        http = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        http.initiate_connection()
        requests = {}
        while data := peer.recv(65536):
            for event in http.receive_data(data):
                if isinstance(event, h2.events.RequestReceived):
                    requests[event.stream_id] = headers = joined(event.headers)
                    if headers[":path"] == "/stream" or headers[":path"].startswith("/crash/midway"):
                        http.send_headers(event.stream_id, [(":status", "200")])
                        peer.sendall(http.data_to_send())
                    if headers[":path"].startswith("/crash/early"):
                        self._crash(peer, headers[":path"])
                elif isinstance(event, h2.events.DataReceived):
                    http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                    if requests[event.stream_id][":path"] == "/stream":
                        http.send_data(event.stream_id, event.data)
                elif isinstance(event, h2.events.StreamEnded):
                    headers = requests.pop(event.stream_id)
                    if headers[":path"] != "/stream":
                        host = headers.get(":authority") or headers.get("host", "")
                        more, body = self._answer(peer, name, headers[":method"], headers[":path"], host, headers)
                        http.send_headers(event.stream_id, [(":status", "200"), *more])
                        http.send_data(event.stream_id, body)
                    http.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)
            peer.sendall(http.data_to_send())


def _websocket(peer, request) -> None:
    server = wsproto.WSConnection(wsproto.ConnectionType.SERVER)
    server.initiate_upgrade_connection(list(request.headers), request.target)
    peer.sendall(server.send(wsproto.events.AcceptConnection()))
    while data := peer.recv(65536):
        server.receive_data(data)
        for event in server.events():
            if isinstance(event, wsproto.events.Message):
                peer.sendall(server.send(event))
