"""Wait until the workloads of a lost node run elsewhere, and their sites answer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

import trio

from orchestr8.api.operation import RESULT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.site_check import UNREACHABLE, is_answer
from orchestr8.master.clones.record import all_copies
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.ingress.site_probe import check_site, probe_site, serving_proxies
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.master.state.stability import StabilityWatch
from orchestr8.master.status.operation_checks import dependent_hosts
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.master.status.problems.outages import is_working
from orchestr8.problems import subject_of
from orchestr8.store.view import View

_POLL_SECONDS, _REQUEST_SECONDS = 0.25, 0.5
_START_SECONDS = 300.0  # includes the restore of an image, and the replay of a database's WAL
_FAILING_SECONDS = 90.0  # an application may crash until its database is back
_SITE_SECONDS = 60.0
_CONCURRENT_REQUESTS = 16
_KINDS: dict[str, type[Deployment | StatefulSet]] = {"deployment": Deployment, "statefulset": StatefulSet}


async def wait_until_serving(run: OperationRun, workloads: Sequence[str], unrestored: Collection[str]) -> list[str]:
    """Describe what does not work in the end. Nothing waits for a pod that needs an ``unrestored`` NAMESPACE/CLAIM."""
    copies, started_at = {each.name for each in all_copies(run.deps.store.view())}, trio.current_time()
    awaited = [each for each in workloads if subject_of(each).namespace not in copies]
    stability = StabilityWatch()
    while True:
        view, now, waited = run.deps.store.view(), run.deps.clock.now(), trio.current_time() - started_at
        pods = {each: _pods_of(view, each) for each in awaited}
        stability.observe(pod for each in pods.values() for pod in each)
        blocked = {each for each in awaited if any(_needs(pod, unrestored) for pod in pods[each])}
        down = [each for each in awaited if each not in blocked and not _is_running(run, each, pods[each], stability)]
        problems = {each: [*filter(None, (pod_problem(view, pod, now) for pod in pods[each]))] for each in down}
        is_failing = all(any(e.lasting or e.log is not None for e in found) for found in problems.values())
        if not down or waited >= (_FAILING_SECONDS if is_failing else _START_SECONDS):
            break
        run.check_cancelled()
        run.progress.step(f"waiting for {down[0]} to start")
        await trio.sleep(_POLL_SECONDS)
    failures = [f"{each} is down: {e[0].cause}" if e else f"{each} is not ready yet" for each, e in problems.items()]
    hopeless = set(_sites(view, [pod for each in (*blocked, *down) for pod in pods[each]]))
    sites = set(_sites(view, [pod for each in pods.values() for pod in each]))
    return [*failures, *await _check_sites(run, sorted(sites), hopeless)]


def _pods_of(view: View, workload: str) -> list[Pod]:
    stored = _find(view, workload)
    return [pod for pod in pods_of(view, stored) if not pod.has_finished] if stored is not None else []


def _find(view: View, workload: str) -> Deployment | StatefulSet | None:
    subject = subject_of(workload)
    return view.get(_KINDS[subject.kind], subject.namespace, subject.name) if subject.kind in _KINDS else None


def _needs(pod: Pod, claims: Collection[str]) -> bool:
    return any(f"{pod.metadata.namespace}/{use.claim}" in claims for use in claims_of(pod))


def _is_running(run: OperationRun, workload: str, pods: Sequence[Pod], stability: StabilityWatch) -> bool:
    """The other nodes may lack the capacity for every replica, but each pod of a StatefulSet has data of its own."""
    if (stored := _find(run.deps.store.view(), workload)) is None or not stored.spec.replicas:
        return True
    working = sum(is_active(pod) and is_working(pod, run.deps.clock.now()) and stability.is_stable(pod) for pod in pods)
    return working >= (stored.spec.replicas if isinstance(stored, StatefulSet) else 1)


def _sites(view: View, pods: Sequence[Pod]) -> Iterator[tuple[str, str]]:
    by_namespace = defaultdict(list)
    for pod in pods if cluster_settings(view).spec.ingress.enabled else ():
        by_namespace[pod.metadata.namespace].append(pod)
    for namespace, own in by_namespace.items():
        yield from ((namespace, host) for host in dependent_hosts(view, namespace, own))


async def _check_sites(
    run: OperationRun, sites: Sequence[tuple[str, str]], hopeless: Collection[tuple[str, str]]
) -> list[str]:
    """A ``hopeless`` site lacks a workload, so it gets only one request."""
    deps, limiter, failures = run.deps, trio.CapacityLimiter(_CONCURRENT_REQUESTS), list[str]()
    deadline = trio.current_time() + _SITE_SECONDS

    async def check(namespace: str, host: str) -> None:
        while True:
            async with limiter:
                if (result := await probe_site(deps, namespace, host)) is None:
                    proxies = serving_proxies(deps.store.view())
                    result = await check_site(deps, proxies[0], host, has_tls=False) if proxies else UNREACHABLE
            if is_answer(result):
                run.print(RESULT, f"the site {host} answers")
                await end_outage(deps, namespace, host)
                return
            if (namespace, host) in hopeless or trio.current_time() >= deadline:
                cause = f"it responds with {result}" if isinstance(result, int) else f"the proxy {result}"
                failures.append(f"the site {host} is down: {cause}")
                return
            run.progress.step(f"waiting for the site {host}")
            await trio.sleep(_REQUEST_SECONDS)

    for namespace in sorted({namespace for namespace, _ in sites}):
        await deps.wait_for_rules(namespace)
    async with trio.open_nursery() as nursery:
        for each in sites:
            nursery.start_soon(check, *each)
    return sorted(failures)
