"""The checks at the end of a run. owner.py checks each request and each reported success when it happens."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator

import trio

from orchestr8.api.application import HEALTHY
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.request_holds import held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.migrations.table import pending_steps
from orchestr8.problems import FAILURE
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.sites import Site

_RECOVERY_SECONDS = 120
_CLEANUP_SECONDS = 240  # an interrupted trial restore takes up to two minutes to start again
_GREEN_SECONDS = 60
_RED_SECONDS = 90


async def check_end(owner: Owner) -> None:
    """Check the cluster after the last command has returned."""
    await owner.wait_until(lambda: not owner.unfinished(), _RECOVERY_SECONDS)
    owner.neighbours.check()
    for site in owner.sites:
        site.quiet_until = site.rests_until = 0.0
    if broken := [each for each in owner.live_sites() if _is_broken_by_owner(owner, each)]:
        await _check_status(owner, down=broken)
        await _migrate_again(owner, broken)
    if down := await _find_down_sites(owner):
        outcomes = (f"{each.host}: {next(r.outcome for r in reversed(each.requests) if r.outcome)}" for each in down)
        owner.report("needs a person: a site stays down", ", ".join(outcomes))
    if not await owner.wait_until(lambda: not any(_find_leftovers(owner)), 0.1 if down else _CLEANUP_SECONDS):
        for kind, name in _find_leftovers(owner):
            owner.report(f"left behind: {kind}", name)
    await _check_status(owner, down)
    await _check_applications(owner, down)
    _check_writes(owner)
    owner.neighbours.check()
    for step in pending_steps(owner.cluster.view):
        owner.report("an object was written in the shape of an earlier release", "/".join(step.writes[0].key))


def _is_broken_by_owner(owner: Owner, site: Site) -> bool:
    version = owner.version(site.app, site.namespace)
    has_untried_flaw = version is not None and version.is_untried and bool(version.flaw)
    return has_untried_flaw or (owner.has_risked_schema and not owner.suits_schema(site))


async def _migrate_again(owner: Owner, sites: list[Site]) -> None:
    """Repair the owner's own mistake. Only a person can choose between the data and the version."""
    for site in sites:
        owner.neighbours.touch(site.app)
        await owner.attempt(deploy_command(owner.images, site, owner.images.new_version(site.app)))


async def _find_down_sites(owner: Owner) -> list[Site]:
    since = trio.current_time()
    await owner.wait_until(lambda: all(each.answered_since(since) for each in owner.live_sites()), _RECOVERY_SECONDS)
    return [each for each in owner.live_sites() if not each.answered_since(since)]


async def _check_status(owner: Owner, down: list[Site]) -> None:
    """The status is green if it has no failure. Warnings, such as one about a failed release, do not count."""
    deadline = trio.current_time() + (_RED_SECONDS if down else _GREEN_SECONDS)
    while True:
        problems = json.loads((await owner.cluster.attempt_once("status -o json")).stdout)["problems"]
        failures = [each for each in problems if each["severity"] == FAILURE and not _is_ended_window(each)]
        if bool(failures) == bool(down):
            return
        if trio.current_time() >= deadline:
            break
        await trio.sleep(5)
    if down:
        owner.report("untrue status: green, but a site is down", ", ".join(each.host for each in down))
    else:
        causes = "; ".join(f"{each['hurts']}: {each['cause']}" for each in failures)
        owner.report(f"untrue status: {failures[0]['reason']}, but every site answers", causes)


async def _check_applications(owner: Owner, down: list[Site]) -> None:
    """`get apps` lists the sites that exist, with their URLs, and calls exactly those healthy that answer."""
    expected = {each.host: each not in down for each in owner.live_sites()}
    for _ in range(_GREEN_SECONDS // 5):
        items = json.loads(await owner.cluster.run("get apps -A -o json"))["items"]
        found = {
            url[len("https://") :]: each["status"]
            for each in items
            for url in each.get("status", {}).get("urls", ())[:1]
        }
        if {host: each["health"] == HEALTHY for host, each in found.items() if host in expected} == expected:
            return
        await trio.sleep(5)
    owner.report("untrue status: get apps", str({host: (s["health"], s.get("message")) for host, s in found.items()}))


def _is_ended_window(problem: dict) -> bool:
    """The owner has uncordoned a node during its turn. The alert about that is true, but concerns no site."""
    return problem["reason"] == "RebootFailed" and "was uncordoned, which ends its drain" in problem["cause"]


def _find_leftovers(owner: Owner) -> Iterator[tuple[str, str]]:
    view = owner.cluster.view
    found = {
        "an unfinished operation": [f"{op.name}: {op.status.step}" for op in operations_in(view) if not op.is_finished],
        "a locked volume": [each for each in view.list(PersistentVolume) if storage.BUSY in each.metadata.annotations],
        "the copy of a rehearsal": [each.name for each in view.stored_list("Namespace") if "-rehearsal-" in each.name],
        "a held Service": [*held_services(view.list(EndpointSlice))],
        "a hold in a proxy": [
            each.worker.name for each in owner.proxies.running() if owner.proxies.held_addresses(each)
        ],
        "a cordoned node": [each for each in view.list(Node) if each.spec.unschedulable],
        "a stopped workload": [each for each in view.list(Deployment) if not each.spec.replicas],
        "a pod that is not ready": [
            each
            for each in view.list(Pod)
            if each.metadata.deletion_timestamp or not (each.is_ready or each.has_finished)
        ],
    }
    for kind, things in found.items():
        for each in things[:1]:
            yield kind, each.metadata.name if hasattr(each, "metadata") else str(each)


def _check_writes(owner: Owner) -> None:
    for site in owner.sites:
        for store in site.stores if owner.deployment("db", site.namespace) else ():
            lines = owner.read(store, site.namespace)
            if missing := owner.missing_writes(site, store, lines):
                owner.report("lost write", f"{store} lacks {len(missing)} writes to {site.host}, such as {missing[0]}")
            if repeated := [line for line, count in Counter(lines).items() if count > 1]:
                owner.report("repeated write", f"{store} has {repeated[0]} more than once")
