"""Check that the workloads and sites that served before an operation also serve after it, or after its undo.

A site is compared with its own earlier response, because some always respond to / with an error. A request without a
response proves nothing: another restart may be holding it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from shlex import quote

import trio

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.api.operation import (
    CLAIM,
    DATABASE_UPGRADE,
    FAILED,
    MOVE,
    RESTORE,
    REWIND,
    WARNING,
    WORK_FAILED,
    Operation,
    OperationFailure,
    OperationSpec,
    RewindParameters,
    ServedBefore,
    SiteOutage,
    convert_or_default,
    undo_rewind_command,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, claims_tied_to, uses_claim
from orchestr8.applications.site_check import NO_RESPONSE, ProxyResult, is_answer, is_server_error
from orchestr8.master.access.lost_requesters import is_cancelled
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.ingress.site_probe import probe_site
from orchestr8.master.operations.declarations import rewound_members
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed, OperationRun, OperationType
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.object_state import is_active
from orchestr8.master.state.site_dependencies import services_calling
from orchestr8.master.state.sites import site_services
from orchestr8.master.state.stability import StabilityWatch
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.master.status.problems.outages import is_working
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.releases import recorded_outages
from orchestr8.master.storage.restore_points.claims import snapshot_claims
from orchestr8.master.storage.restore_points.notes import WORKLOAD_TYPES
from orchestr8.problems import subject_of
from orchestr8.store.view import View

_POLL_SECONDS, _RETRY_SECONDS = 0.25, 1.0
_FIRST_REQUEST_SECONDS = 5.0  # a site that hangs must not delay its repair
_ERROR_SECONDS = 10.0  # for an application to reconnect to its database
_PROXY_ERROR_SECONDS = 30.0  # for its readiness probe to notice that
_SITES_MAX, _WORKLOADS_MAX = 20, 50


async def perform_and_confirm(kind: OperationType, run: OperationRun) -> None:
    """Run an operation that ends by storing its result and releasing its locks, and then finish it."""
    if run.operation.status.result is None:
        view, now = run.deps.store.view(), run.deps.clock.now()
        if not run.is_committed:
            _check_keeps_repair(view, run.operation)
        pods = _affected_pods(view, run.operation)
        workloads = {top_owner(view, pod) for pod in pods if is_working(pod, now)}
        await record_served(run, dependent_hosts(view, run.operation.namespace, pods), workloads)
        await kind.perform(run)
    if not run.operation.is_finished:
        await _confirm(run)


async def undo_and_confirm(kind: OperationType, run: OperationRun) -> str:
    if run.operation.status.result is None and run.operation.status.undo_outcome is None:
        assert kind.undo is not None
        outcome = await kind.undo(run)
        if run.operation.status.result is None:  # the pods need the volumes, and the undo needs their locks
            await run.write(lambda view: kind.release(view, run.operation), undo_outcome=outcome)
    if run.operation.status.result is not None:  # the undo has finished the work instead
        await _confirm(run)
        return ""
    damage = await _wait_for_workloads(run) or await describe_outages(run, "")
    return ". ".join(filter(None, (run.operation.status.undo_outcome, damage)))


async def record_served(run: OperationRun, hosts: Iterable[str], workloads: Iterable[str] = ()) -> None:
    """Store which of the sites answer. A later attempt keeps that, because the pods may have stopped since."""
    if run.operation.status.served is not None:
        return
    results = await _probe_sites(run, sorted(hosts)[:_SITES_MAX], _probe_once)
    answering = tuple(host for host, result in results.items() if is_answer(result))
    if (served := ServedBefore(answering, tuple(sorted(workloads)[:_WORKLOADS_MAX]))) != ServedBefore():
        await run.write(served=served)


async def describe_outages(run: OperationRun, repair: str, known_hosts: Iterable[str] = ()) -> str:
    """Record and describe the sites that are down, or return "". ``repair`` is the command that takes the change back.

    ``known_hosts`` are checked too if an earlier operation has left them down.
    """
    deps, namespace, now = run.deps, run.operation.namespace, run.deps.clock.now()
    earlier, served = recorded_outages(deps.store.view(), namespace), run.operation.status.served or ServedBefore()
    hosts = sorted({*served.hosts, *(earlier.keys() & set(known_hosts))})
    if hosts:
        run.progress.step("checking the sites")
    results, outages = await _probe_sites(run, hosts, _probe_patiently), []
    for host, result in results.items():
        if is_server_error(result):
            ingress = _ingresses_by_host(deps.store.view(), namespace).get(host, "")
            remedy = (
                repair or f"orchestr8 why ingress/{quote(ingress)} -n {namespace}  # and read the application's log"
            )
            since = earlier[host].since if host in earlier else now
            if host not in served.hosts:  # taking this change back would only return to the earlier outage
                remedy = earlier[host].remedy
            outages.append(SiteOutage(host, ingress, f"it responds with {result}", remedy, since))
    if outages:
        await run.write(outages=outages)
    for host in (each for each, result in results.items() if isinstance(result, int)):
        await end_outage(deps, namespace, host, keep=run.operation if is_server_error(results[host]) else None)
    sentences = [f"The site {each.host} is down: {each.cause}" for each in outages]
    return ". ".join([*sentences, f"To repair it: {outages[0].remedy}"]) if outages else ""


async def describe_earlier_failures(run: OperationRun, hosts: Iterable[str]) -> str:
    """Describe the sites that failed before the operation and still do, and those that hang.

    The operation may have added a cause of its own.
    """
    served = run.operation.status.served or ServedBefore()
    sentences = []
    for host, result in (await _probe_sites(run, sorted(set(hosts))[:_SITES_MAX], _probe_once)).items():
        if result == NO_RESPONSE:
            sentences.append(f"The site {host} may be down: it did not respond within {_FIRST_REQUEST_SECONDS:.0f} s")
        elif is_server_error(result) and host not in served.hosts:
            sentences.append(f"The site {host} was already down, and responds with {result}")
    return ". ".join(sentences)


def _check_keeps_repair(view: View, operation: Operation) -> None:
    """A move or an upgrade leaves the restore points with the old volume, where no rollback finds them."""
    spec, namespace = operation.spec, operation.namespace
    if spec.type not in (MOVE, DATABASE_UPGRADE):
        return
    for each in operations_in(view, namespace):
        for outage in (outage for outage in each.status.outages if outage.remedy.startswith("orchestr8 rollback ")):
            pods = view.list(Pod, namespace) if spec.parameters.get("node") else ()
            moved = claims_tied_to(_claim_of(spec), pods)
            for claim in (bound.claim.metadata.name for bound in snapshot_claims(view, namespace, moved)[0]):
                raise OperationFailed(
                    f"nothing was changed, because the site {outage.host} is down, and claim {claim} would lose the "
                    "restore point that repairs it. To give that up: "
                    f"orchestr8 delete operation {quote(each.name)} -n {namespace}",
                    outage.remedy,
                )


def _claim_of(spec: OperationSpec) -> str:
    return str(spec.parameters.get("claim", "")) if spec.type == DATABASE_UPGRADE else spec.target


async def _confirm(run: OperationRun) -> None:
    """Finish an operation whose work is done. It fails if something that served before no longer does."""
    operation, repair = run.operation, _repair_command(run.operation)
    served = operation.status.served or ServedBefore()
    if damage := await _wait_for_workloads(run):
        damage += f". To take the change back: {repair}" if repair else ""
    elif not (damage := await describe_outages(run, repair)):
        # Sites that were down already do not fail the operation, because their repair may take several steps.
        for host, outage in recorded_outages(run.deps.store.view(), operation.namespace).items():
            if host not in served.hosts and not await _has_recovered(run, host):
                run.print(WARNING, f"the site {host} is still down. To repair it: {outage.remedy}")
        await run.succeed(operation.status.result)
        return
    message = f"the data is in place, but not everything works with it. {damage}"
    await run.finish(
        lambda view: None, phase=FAILED, error=OperationFailure(409, WORK_FAILED, message), message=message
    )


async def _has_recovered(run: OperationRun, host: str) -> bool:
    if is_server_error(result := await _probe_patiently(run, host)):
        return False
    if is_answer(result):
        await end_outage(run.deps, run.operation.namespace, host)
    return True


def _repair_command(operation: Operation) -> str:
    target, namespace = operation.spec.target, operation.namespace
    if operation.spec.type == RESTORE:
        entries = "orchestr8 volume list --deleted"
        return (
            f"orchestr8 volume restore {quote(target)} -n {namespace} --from ENTRY  # the previous data is in: "
            f"{entries}"
        )
    if operation.spec.type == REWIND:
        return undo_rewind_command(operation, operation.status.result["undoPoint"])
    return ""


async def _wait_for_workloads(run: OperationRun) -> str:
    """Wait for as long as requests are held. Describe a workload that fails, but only warn about a slow one."""
    deps, namespace, deadline = run.deps, run.operation.namespace, trio.current_time() + HOLD_SECONDS_MAX
    await deps.store.read_barrier()
    workloads = (run.operation.status.served or ServedBefore()).workloads
    stability = StabilityWatch()
    for workload in workloads:
        subject = subject_of(workload)
        name, cls = f"{subject.kind}/{subject.name}", WORKLOAD_TYPES.get(f"{subject.kind}s")
        while cls and (stored := deps.store.view().get(cls, namespace, subject.name)):
            view, now = deps.store.view(), deps.clock.now()
            pods = [pod for pod in view.list(Pod, namespace) if is_active(pod) and top_owner(view, pod) == workload]
            stability.observe(view.list(Pod, namespace))
            is_up = any(is_working(pod, now) and stability.is_stable(pod) for pod in pods)
            if is_up or not getattr(stored.spec, "replicas", 1):
                break
            if trio.current_time() >= deadline or _is_cancelled_since(view, run.operation):
                for problem in filter(None, (pod_problem(view, pod, now) for pod in pods)):
                    if problem.lasting or problem.log is not None:
                        return f"The workload {name} is down: {problem.cause}"
                run.print(WARNING, f"{name} is not ready yet: see `orchestr8 why {quote(name)} -n {namespace}`")
                break
            run.progress.step(f"waiting for the pods of {name}")
            await trio.sleep(_POLL_SECONDS)
    if workloads:
        await deps.wait_for_rules(namespace)
    return ""


def _is_cancelled_since(view: View, operation: Operation) -> bool:
    current = find_operation(view, operation.namespace, operation.name)
    return current is None or (is_cancelled(view, current) and not operation.spec.cancel)


async def _probe_sites(
    run: OperationRun, hosts: Sequence[str], probe: Callable[[OperationRun, str], Awaitable[ProxyResult | None]]
) -> dict[str, ProxyResult | None]:
    results: dict[str, ProxyResult | None] = dict.fromkeys(hosts)

    async def request(host: str) -> None:
        results[host] = await probe(run, host)

    async with trio.open_nursery() as nursery:
        for host in hosts:
            nursery.start_soon(request, host)
    return results


async def _probe_once(run: OperationRun, host: str) -> ProxyResult | None:
    with trio.move_on_after(_FIRST_REQUEST_SECONDS):
        return await probe_site(run.deps, run.operation.namespace, host)
    return NO_RESPONSE


async def _probe_patiently(run: OperationRun, host: str) -> ProxyResult | None:
    """Repeat a request that fails. Only an answer outweighs an error, because a later request may be cut off."""
    started = trio.current_time()
    result = await probe_site(run.deps, run.operation.namespace, host)
    while is_server_error(result):
        if trio.current_time() - started >= (_ERROR_SECONDS if result == 500 else _PROXY_ERROR_SECONDS):
            break
        await trio.sleep(_RETRY_SECONDS)
        if not isinstance(latest := await probe_site(run.deps, run.operation.namespace, host), str):
            result = latest
    return result


def _affected_pods(view: View, operation: Operation) -> list[Pod]:
    pods, spec = filter(is_active, view.list(Pod, operation.namespace)), operation.spec
    if spec.type == REWIND:
        if convert_or_default(spec.parameters, RewindParameters).rolls_out:  # it stops nothing
            return []
        members = rewound_members(boundaries_in(view, operation.namespace), operation)
        owners = {f"{each.kind.lower()} {operation.namespace}/{each.name}" for each in members}
        claims = {each.name for each in members if each.kind == CLAIM}
        return [pod for pod in pods if top_owner(view, pod) in owners or not claims.isdisjoint(claims_of(pod))]
    return [pod for pod in pods if uses_claim(pod, _claim_of(spec))]


def dependent_hosts(view: View, namespace: str, pods: Sequence[Pod]) -> list[str]:
    """Return the sites that the pods serve, and those that depend on their other Services."""
    services = [each for pod in pods for each in view.services_selecting(namespace, pod.metadata.labels)]
    names, sites = {each.metadata.name for each in services}, site_services(view, namespace)
    callers = (services_calling(view, each) for each in services if each.metadata.name not in sites)
    return list(_ingresses_by_host(view, namespace, names.union(*callers)))


def _ingresses_by_host(view: View, namespace: str, services: set[str] | None = None) -> dict[str, str]:
    return {
        rule.host: ingress.metadata.name
        for ingress in view.list(Ingress, namespace)
        for rule in ingress.spec.rules
        if rule.host and "*" not in rule.host and rule.http is not None
        if services is None
        or any(each.backend.service and each.backend.service.name in services for each in rule.http.paths)
    }
