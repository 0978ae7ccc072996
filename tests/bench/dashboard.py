"""Measure the dashboard's cost to a browser and a master: ``python -m tests.bench.dashboard [--quick]``.

Runs one real master on 127.0.0.1 with 5,000 running pods on 50 hollow nodes, and Chromium on the same machine. Each
visit uses a new profile with an empty cache and logs in with a login link.
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import closing
from itertools import count
from pathlib import Path

from playwright.sync_api import Browser

from orchestr8.cli.transport.http import MERGE, ApiClient
from orchestr8.client import access
from tests.bench import machine
from tests.bench.figures import Figure, Series
from tests.bench.objects import DEPLOYMENTS, PODS, deployment
from tests.bench.run import Run
from tests.bench.scale.systems import simulated_nodes
from tests.cluster.api import is_ready, until
from tests.cluster.dashboard.browser import Tab, chromium, new_profile
from tests.cluster.dashboard.lone_master import LoneMaster, lone_master
from tests.cluster.dashboard.people import login_link

_PODS_PER_NODE = 100
_RECORD = """
window.shift = 0;
new PerformanceObserver((list) => list.getEntries().forEach((each) => (shift += each.value)))
  .observe({ type: "layout-shift", buffered: true });
window.when = (holds) => new Promise((done) => new MutationObserver((_, observer) => {
  if (holds()) observer.disconnect(), requestAnimationFrame(() => done(Date.now()));
}).observe(document, { childList: true, subtree: true }));
window.drawn = when(() => document.querySelector("main h1")).then((time) => time - performance.timeOrigin);
"""
_BYTES = "performance.getEntries().reduce((sum, each) => sum + (each.transferSize ?? 0), 0)"
_numbers = count()


def measure(nodes: int, browsers: int, rounds: int, seconds: float) -> list[Figure]:
    with (
        lone_master() as master,
        simulated_nodes("hollow", master.directory / "data/pki", nodes, master.rpc_address) as hollow,
    ):
        until("all nodes have registered", hollow.count_settled, holds=lambda settled: settled == nodes)
        _fill(master, nodes)
        pods = f"{nodes * _PODS_PER_NODE:,} pods"
        with chromium() as browser:
            figures = _first_page(master, browser, rounds, pods)
            figures += _lists(master, browser, rounds, pods)
            alone = [_processor_percent(master, seconds, changes) for changes in (False, True)]
            for number in range(browsers):
                _visit(master, browser, ("problems", "workloads")[number % 2])
            for changes, without in zip((False, True), alone, strict=True):
                name = f"{browsers} browsers, {pods}, {'a pod changes each second' if changes else 'idle'}: master"
                added = _processor_percent(master, seconds, changes) - without
                figures.append(Figure(name, "% of a core", [added], 10, beside=[Series("without browsers", [without])]))
    return figures


def _first_page(master: LoneMaster, browser: Browser, rounds: int, pods: str) -> list[Figure]:
    visits, delays = [], []
    for _ in range(rounds):
        page = _visit(master, browser, "problems").page
        page.wait_for_timeout(1_000)
        visits.append([page.evaluate(each) for each in ("drawn", f"{_BYTES} / 1000", "shift")])
        tile = "document.querySelector('.tiles > :nth-child(3)').textContent"
        page.evaluate(f"(() => {{ const before = {tile}; window.changed = when(() => {tile} !== before); }})()")
        delays.append(_delay_ms(master, page))
        page.context.close()
    drawn, size, shift = zip(*visits, strict=True)
    return [
        Figure("first page, compressed", "KB", size, 120, judged="max"),
        Figure(f"first page drawn, {pods}", "ms", drawn, 1_000),
        Figure("first page, layout shift", "score", shift, 0, judged="max"),
        Figure("a change shown on the first page", "ms", delays, 1_000),
    ]


def _lists(master: LoneMaster, browser: Browser, rounds: int, pods: str) -> list[Figure]:
    figures = []
    for name in ("workloads", "pod", "nodes"):
        page = _visit(master, browser, name).page
        page.wait_for_timeout(1_000)
        figures += [
            Figure(f"page {name} drawn, {pods}", "ms", [page.evaluate("drawn")]),
            Figure(f"page {name}, elements", "elements", [page.locator("*").count()], 1_500),
            Figure(f"page {name}, layout shift", "score", [page.evaluate("shift")], 0),
        ]
        if name == "workloads":
            size, delays = "document.querySelector('main table').ariaRowCount", []
            for _ in range(rounds):
                page.evaluate(f"(() => {{ const before = {size}; window.changed = when(() => {size} !== before); }})()")
                delays.append(_delay_ms(master, page))
            figures.append(Figure("a change shown in the list of workloads", "ms", delays, 1_000))
        page.context.close()
    return figures


def _delay_ms(master: LoneMaster, page) -> float:
    started = time.time()
    master.api().request("POST", DEPLOYMENTS, deployment(f"new-{next(_numbers)}", 1), timeout_seconds=60)
    return page.evaluate("changed") - 1000 * started


def _visit(master: LoneMaster, browser: Browser, page: str) -> Tab:
    profile = new_profile(browser)
    profile.add_init_script(_RECORD)
    tab = Tab(profile, login_link(master.api(), master.server, page))
    tab.wait_drawn()
    return tab


def _processor_percent(master: LoneMaster, seconds: float, changes: bool) -> float:
    with _client(master) as api:
        name = api.get(f"{PODS}?limit=1")["items"][0]["metadata"]["name"]

        def wait(seconds: float) -> None:
            for _ in range(int(seconds)):
                if changes:
                    patch = {"metadata": {"annotations": {"number": str(next(_numbers))}}}
                    api.request("PATCH", f"{PODS}/{name}", patch, content_type=MERGE)
                time.sleep(1)

        return machine.cpu_percent({"master": master.pid}, seconds, wait)["master"]


def _fill(master: LoneMaster, nodes: int) -> None:
    """Create one Deployment per node, and wait until its pods are ready."""
    with _client(master) as api:
        for number in range(nodes):
            api.request("POST", DEPLOYMENTS, deployment(f"app-{number}", _PODS_PER_NODE))
        until(
            "all pods are ready",
            lambda: [each["metadata"]["name"] for each in api.get(PODS)["items"] if is_ready(each)],
            holds=lambda names: len(names) == nodes * _PODS_PER_NODE,
            seconds=300,
            step=1,
        )


def _client(master: LoneMaster) -> closing[ApiClient]:
    return closing(ApiClient(access.load([master.directory / "admin"])))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.dashboard", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-ui.json")
    parser.add_argument("--quick", action="store_true", help="300 pods and 2 browsers: to see that all of it works")
    options = parser.parse_args()
    run = Run("tests.bench.dashboard", ["dashboard"])
    run.part("dashboard", lambda: measure(3, 2, 1, 2) if options.quick else measure(50, 20, 5, 20))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
