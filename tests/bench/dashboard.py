"""Measure the dashboard's cost to a browser and a master: ``python -m tests.bench.dashboard [--quick]``.

Runs one real master on 127.0.0.1 with 5,000 running pods on 50 hollow nodes, and Chromium on the same machine. Each
visit uses a new profile with an empty cache and logs in with a login link. A second master has 100 applications in one
namespace, and every page and every tab of an application is measured with them. Those visits use the headless shell:
a new profile of the whole browser opens a window, whose address bar takes as much CPU time as a page, at the same time.
"""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from playwright.sync_api import Browser

from orchestr8.applications.objects import APPLICATION_LABEL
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
from tests.cluster.dashboard.workload_pages import ingress
from tests.cluster.manifests import service
from tests.cluster.space import Space

_PODS_PER_NODE = 100
_RECORD = """
window.shift = 0;
new PerformanceObserver((list) => list.getEntries().forEach((each) => (shift += each.value)))
  .observe({ type: "layout-shift", buffered: true });
window.when = (holds) => new Promise((done) => new MutationObserver((_, observer) => {
  if (holds()) observer.disconnect(), requestAnimationFrame(() => done(Date.now()));
}).observe(document, { childList: true, subtree: true }));
window.drawn = when(() => document.querySelector("main h1")).then((time) => time - performance.timeOrigin);
window.complete = when(() => document.querySelector("main h1") && !document.querySelector("[role=tabpanel]:empty")
  && !document.querySelector("main").textContent.includes("Loading…")).then((time) => time - performance.timeOrigin);
"""
_APPLICATIONS = "/apis/ops.orchestr8.io/v1/namespaces/default/applications"
_PAGE_LIST = machine.ROOT / "orchestr8/dashboard/frame/pages.js"
_COMPLETE = "Promise.race([complete, new Promise((done) => setTimeout(done, 30000, 30000))])"
_REQUESTS = "performance.getEntriesByType('resource').map((each) => new URL(each.name).pathname)"
_BYTES = "performance.getEntries().reduce((sum, each) => sum + (each.transferSize ?? 0), 0)"
_numbers = count()

Links = Callable[[str], str]  # returns a new login link for a page


class PageTimes(NamedTuple):
    """The time until a page has its content, and the requests of its first visit."""

    first_ms: float
    reload_ms: float
    details: dict[str, int]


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
                _visit(browser, _links(master), ("problems", "workloads")[number % 2])
            for changes, without in zip((False, True), alone, strict=True):
                name = f"{browsers} browsers, {pods}, {'a pod changes each second' if changes else 'idle'}: master"
                added = _processor_percent(master, seconds, changes) - without
                figures.append(Figure(name, "% of a core", [added], 10, beside=[Series("without browsers", [without])]))
    return figures


def measure_applications(applications: int, rounds: int) -> list[Figure]:
    """Return the time until each page has its content, worst first."""
    with (
        lone_master() as master,
        simulated_nodes("hollow", master.directory / "data/pki", 3, master.rpc_address) as hollow,
    ):
        until("all nodes have registered", hollow.count_settled, holds=lambda settled: settled == 3)
        _create_applications(master, applications)
        links = _links(master)
        with chromium(whole=False) as browser:
            visits = {
                name: [time_page(browser, links, name) for _ in range(rounds)]
                for name in list_pages(browser, links, "app-0")
            }
    figures = [
        Figure(
            f"page {name}, {applications} applications",
            "ms",
            [each.first_ms for each in own],
            1_000,
            beside=[Series("reloaded", [each.reload_ms for each in own])],
            details=own[-1].details,
        )
        for name, own in visits.items()
    ]
    return sorted(figures, key=lambda each: -each.judged_value)


def list_pages(browser: Browser, links: Links, application: str) -> list[str]:
    """Return every page of the namespace `default`, and every tab of one of its applications."""
    first = _visit(browser, links, f"apps/default/{application}").page
    tabs = [f"apps/default/{application}?tab={each.lower()}" for each in first.get_by_role("tab").all_inner_texts()]
    first.context.close()
    # The pages without a key of their own need an object.
    names = re.findall(r'page\("([\w-]+)", "[^"]*", "', _PAGE_LIST.read_text())
    return [*(f"{each}?namespace=default" for each in names), f"workloads/default/deployment/{application}", *tabs]


def time_page(browser: Browser, links: Links, name: str) -> PageTimes:
    page = _visit(browser, links, name).page
    first_ms, paths = page.evaluate(_COMPLETE), page.evaluate(_REQUESTS)
    files = sum(each.endswith((".js", ".css", ".svg")) for each in paths)
    details = {"files": files, "API requests": len(paths) - files, "KB": round(page.evaluate(_BYTES) / 1000)}
    page.reload()
    reload_ms = page.evaluate(_COMPLETE)
    page.context.close()
    return PageTimes(first_ms, reload_ms, details)


def _create_applications(master: LoneMaster, count: int) -> None:
    """Create labelled objects, which the leader adopts. Hollow nodes cannot inspect an image for a release."""
    here = Space(master.api(), "default")
    for name in (f"app-{number}" for number in range(count)):
        workload = deployment(name, 1)
        workload["spec"]["template"]["spec"]["containers"][0]["name"] = name
        for each in (workload, service(name), ingress(name, f"{name}.example.org")):
            each["metadata"]["labels"] = {APPLICATION_LABEL: name}
            here.create_with_retry(each)

    def count_ready() -> tuple[int, int]:
        served = sum("urls" in each.get("status", {}) for each in here.api.items(_APPLICATIONS))
        return served, sum(map(is_ready, here.api.items(PODS)))

    until("every application runs", count_ready, holds=lambda found: min(found) >= count, seconds=300, step=1)


def _first_page(master: LoneMaster, browser: Browser, rounds: int, pods: str) -> list[Figure]:
    visits, delays = [], []
    for _ in range(rounds):
        page = _visit(browser, _links(master), "problems").page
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
        page = _visit(browser, _links(master), name).page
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


def _links(master: LoneMaster) -> Links:
    return partial(login_link, master.api(), master.server)


def _visit(browser: Browser, links: Links, page: str) -> Tab:
    profile = new_profile(browser)
    profile.add_init_script(_RECORD)
    tab = Tab(profile, links(page))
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
    parser.add_argument("--only", choices=("dashboard", "applications"), help="run one part")
    options = parser.parse_args()
    parts = {
        "dashboard": lambda: measure(3, 2, 1, 2) if options.quick else measure(50, 20, 5, 20),
        "applications": lambda: measure_applications(100, 1 if options.quick else 3),
    }
    names = [options.only] if options.only else list(parts)
    run = Run("tests.bench.dashboard", names)
    for name in names:
        run.part(name, parts[name])
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
