"""Follow every link and press every enabled control of the dashboard, as the page itself offers them.

crawl.js is the part that runs in the browser. Writes to the API become dry runs. The other writes, which start
operations, are held back if the user's role could delete something with them, or change more than one namespace.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Literal

from playwright.sync_api import Browser

from tests.cluster.dashboard.browser import Tab, new_profile

_VIEWS_MAX = 150
_PRESSES_MAX = 200  # in one view
_STEP = """async (view) => {
  const name = crawl.pressNext(view);
  if (name === null) return null;
  return { name, isSettled: await crawl.settle(), faults: crawl.faults(), links: crawl.links(), hash: location.hash };
}"""
_LOOK = "async () => ({ isSettled: await crawl.settle(), faults: crawl.faults(), links: crawl.links() })"
_BY_KIND = ("workloads", "logs")  # the other pages with a kind in their address are alike for all kinds


def view_of(address: str) -> str:
    """Return what addresses have in common if they show the same page for different objects."""
    route = address.removeprefix("#/").partition("?")[0]
    name, *parts = (route or "apps").split("/")
    kind = parts[1:2] if name in _BY_KIND else []
    return "/".join([name, *kind, *"*" * (len(parts) - len(kind))])


class Crawl:
    """The crawl of a user whose role can change ``scope``.

    ``pressed`` has the names of the controls by view, and ``faults`` has where each was first seen.
    """

    def __init__(
        self, browser: Browser, link: str, namespace: str, scope: Literal["nothing", "namespace", "cluster"]
    ) -> None:
        profile = new_profile(browser)
        settings = json.dumps({"namespace": namespace, "scope": scope})
        profile.add_init_script(f"{Path(__file__).with_suffix('.js').read_text()}Object.assign(crawl, {settings});")
        self.tab = Tab(profile, link)
        self.pressed: dict[str, list[str]] = {}
        self.faults: dict[str, str] = {}
        self._namespace = namespace
        self._addresses = {"apps": "#/apps"}

    def run(self) -> None:
        self.tab.wait_drawn()
        while waiting := [view for view in self._addresses if view not in self.pressed]:
            assert len(self.pressed) < _VIEWS_MAX, waiting
            self._press_all(waiting[0])

    def _press_all(self, view: str) -> None:
        address, names = self._addresses[view], self.pressed.setdefault(view, [])
        self._open(address)
        while step := self.tab.page.evaluate(_STEP, view):
            names.append(step["name"])
            assert len(names) < _PRESSES_MAX, (view, names)
            self._record(f"{address} after {step['name']}", step | {"links": [*step["links"], step["hash"]]})
            if view_of(step["hash"]) != view:
                self._open(address)

    def _open(self, address: str) -> None:
        self.tab.start_navigation(address.removeprefix("#/"))
        self._record(address, self.tab.page.evaluate(_LOOK))

    def _record(self, place: str, seen: dict) -> None:
        for fault in (*seen["faults"], *self.tab.errors, *([] if seen["isSettled"] else ["the page keeps loading"])):
            self.faults.setdefault(fault, place)
        self.tab.errors.clear()
        for link in seen["links"]:
            known = self._addresses.get(view := view_of(link))
            # Prefer the objects of the crawl's namespace, because their operations may really run.
            if known is None or (f"/{self._namespace}/" in link and f"/{self._namespace}/" not in known):
                self._addresses[view] = link
