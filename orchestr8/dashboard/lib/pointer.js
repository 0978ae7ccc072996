// Tracks the pointer, because a button that is replaced between pointerdown and pointerup does not receive the click.

const POLL_MS = 50;
const POLLS_MAX = 40; // a native menu can swallow the pointerup event

let isDown = false;

addEventListener("pointerdown", () => (isDown = true), true);
for (const name of ["pointerup", "pointercancel", "contextmenu", "blur"]) {
  addEventListener(name, () => (isDown = false));
}

export const isPressed = () => isDown;

/** Resolves once a click in progress has been delivered, or after two seconds. */
export async function waitForRelease() {
  for (let polls = 0; isDown && polls < POLLS_MAX; polls++) await new Promise((done) => setTimeout(done, POLL_MS));
}
