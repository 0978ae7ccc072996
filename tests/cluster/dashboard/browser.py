"""Drive the dashboard in Debian's Chromium, and run the checks that apply to every page."""

from __future__ import annotations

import functools
import tarfile
import urllib.request
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from hashlib import sha256
from io import BytesIO
from pathlib import Path

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Page, expect, sync_playwright

TMP = Path(__file__).parents[3] / ".tmp"
SCREENSHOTS = TMP / "screenshots"
HOSTILE = "<img src=x onerror=alert(1)></td><b>\x1b[31m\x07\u202egnp.exe"
HOSTILE_SHOWN = r"<img src=x onerror=alert(1)></td><b>\u001b[31m\u0007\u202egnp.exe"
WIDE, NARROW = {"width": 1280, "height": 800}, {"width": 320, "height": 640}
DESKTOP, PHONE = {"width": 1440, "height": 900}, {"width": 390, "height": 844}

_AXE_FILE = TMP / "axe.min.js"
_AXE_PACKAGE = "https://registry.npmjs.org/axe-core/-/axe-core-4.14.1.tgz"
_AXE_SHA256 = "e6b0ce02b84d892e2e33e403485e7f3d6c29e2be6df65daf44d89ba564139745"
_WAIT_MS = 30_000
_A_AND_AA = {"type": "tag", "values": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]}
# The colour scheme does not affect the other rules.
_COLOURS = {"type": "rule", "values": ["color-contrast", "link-in-text-block"]}
_RUN_AXE = """async (runOnly) => {
  const options = { runOnly, resultTypes: ["violations"], iframes: false, preload: false };
  const { violations } = await axe.run(document, options);
  return violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((n) => `${id}: ${n.html} ${n.failureSummary}`));
}"""
_REPORT_VIOLATIONS = """addEventListener("securitypolicyviolation", (event) =>
  console.error(`the content security policy refused: ${event.violatedDirective} ${event.blockedURI}`));"""
_OVERFLOWING_TABLES = """() => [...document.querySelectorAll("main .scroller")]
  .filter((each) => each.scrollWidth > each.clientWidth + 1).map((each) => each.firstChild.ariaLabel)"""
_NETWORK_ERRORS = ("Failed to load resource", "WebSocket connection to")

expect.set_options(timeout=_WAIT_MS)


def fetch_axe() -> None:
    """Download axe-core into .tmp, for `make test`."""
    with urllib.request.urlopen(_AXE_PACKAGE, timeout=60) as answer:
        package = answer.read()
    assert sha256(package).hexdigest() == _AXE_SHA256, f"{_AXE_PACKAGE} has an unexpected checksum"
    with tarfile.open(fileobj=BytesIO(package)) as archive:
        TMP.mkdir(exist_ok=True)
        _AXE_FILE.write_bytes(archive.extractfile("package/axe.min.js").read())


@functools.cache
def _axe() -> str:
    if not _AXE_FILE.exists():
        fetch_axe()
    return _AXE_FILE.read_text()


@contextmanager
def chromium(network: AbstractContextManager[None] | None = None, *, whole: bool = True) -> Iterator[Browser]:
    """Start the browser in the network namespace that ``network`` enters, with name resolution disabled.

    Unless ``whole`` is set, use Chromium's headless shell. It has the same engine but no window or address bar per
    profile, which would use more CPU time than the pages.
    """
    with network or nullcontext():
        playwright = sync_playwright().start()
    try:
        flags = [
            "--no-sandbox",
            "--no-proxy-server",
            "--host-resolver-rules=MAP *.* ~NOTFOUND, EXCLUDE 127.*, EXCLUDE 10.*",
        ]
        program = "/usr/bin/chromium" if whole else "/usr/bin/chromium-headless-shell"
        browser = playwright.chromium.launch(executable_path=program, args=flags)
        yield browser
        browser.close()
    finally:
        playwright.stop()


def new_profile(browser: Browser, **options: object) -> BrowserContext:
    """Return an empty browser profile. Its tabs share cookies, and therefore one live stream."""
    profile = browser.new_context(ignore_https_errors=True, viewport=WIDE, **options)
    profile.set_default_timeout(_WAIT_MS)
    profile.add_init_script(_REPORT_VIOLATIONS)
    return profile


class Tab:
    """A browser tab. ``errors`` collects uncaught errors, console errors and content security policy violations."""

    def __init__(self, profile: BrowserContext, address: str) -> None:
        self.page: Page = profile.new_page()
        self.errors: list[str] = []
        self.page.on("pageerror", lambda error: self.errors.append(error.stack or error.message))
        self.page.on("console", self._on_console)
        self.page.goto(address)

    def go(self, page: str) -> None:
        """Navigate to a page, such as ``workloads/shop/deployment/web``, and wait until it has rendered."""
        self.start_navigation(page)
        self.wait_drawn()

    def start_navigation(self, page: str) -> None:
        """Navigate to a page without waiting, so that several tabs can load concurrently."""
        self.page.evaluate(
            """(page) => {
              document.querySelector("main").replaceChildren();
              if (location.hash === `#/${page}`) dispatchEvent(new Event("hashchange"));
              else location.hash = `#/${page}`;
            }""",
            page,
        )

    def wait_drawn(self) -> None:
        self.page.locator("main h1").wait_for()

    def accessibility_faults(self) -> list[str]:
        """Return axe-core's violations (A and AA; light, dark and forced colours) and any horizontal overflow."""
        page, faults = self.page, []
        if not page.evaluate("'axe' in window"):
            page.evaluate(_axe())
        for name, scheme, forced, rules in (
            ("dark", "dark", "none", _COLOURS),
            ("forced colours", "light", "active", _COLOURS),
            ("light", "light", "none", _A_AND_AA),
        ):
            page.emulate_media(color_scheme=scheme, forced_colors=forced)
            faults += [f"{name}: {fault}" for fault in page.evaluate(_RUN_AXE, rules)]
        with self.narrow():
            if (width := page.evaluate("document.documentElement.scrollWidth")) > NARROW["width"]:
                faults.append(f"at 320 px the page is {width} px wide")
        return faults + [f"at 1440 px the table {name} overflows" for name in self.overflowing_tables()]

    def overflowing_tables(self) -> list[str]:
        with self.resized(DESKTOP):
            return self.page.evaluate(_OVERFLOWING_TABLES)

    def faults_of_frames(self) -> list[str]:
        """Return axe-core's violations in the page's frames, which it does not check by default."""
        for frame in (frames := self.page.main_frame.child_frames):
            frame.evaluate(_axe())
        return [fault for frame in frames for fault in frame.evaluate(_RUN_AXE, _A_AND_AA)]

    def check_accessibility(self) -> None:
        faults = self.accessibility_faults()
        assert not faults, "\n".join(faults)

    def narrow(self) -> AbstractContextManager[None]:
        return self.resized(NARROW)

    @contextmanager
    def resized(self, size: dict[str, int]) -> Iterator[None]:
        self.page.set_viewport_size(size)
        yield
        self.page.set_viewport_size(WIDE)

    def screenshot(self, name: str) -> None:
        self.page.screenshot(path=SCREENSHOTS / f"{name}.png", full_page=True, caret="initial")
        with self.narrow():
            self.page.screenshot(path=SCREENSHOTS / f"{name}-320.png", full_page=True, caret="initial")

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type == "error" and not message.text.startswith(_NETWORK_ERRORS):
            self.errors.append(message.text)


if __name__ == "__main__":
    fetch_axe()
