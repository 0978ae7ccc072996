"""Diagnostics for one object, available to users who may read it.

GET /orchestr8/v1/why/NAMESPACE/POD      why it is not running, or why it was placed on its node
GET /orchestr8/v1/why/NAMESPACE/persistentvolumeclaims/CLAIM    where its data is, and how it is backed up
GET /orchestr8/v1/why/NAMESPACE/RESOURCE/NAME    the state and problems of an application, workload, Service or Ingress
GET /orchestr8/v1/why/NAMESPACE/namespaces/NAMESPACE    why it is still terminating
GET /orchestr8/v1/reach/NAMESPACE/POD    which pods can connect to it, and which pods it can connect to
"""

from __future__ import annotations

from functools import cache, partial
from shlex import quote

import msgspec

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import PLURAL, SITE_DOWN, STORED_KIND
from orchestr8.api.meta import Object
from orchestr8.api.operation import GROUP
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.validation import syntax
from orchestr8.applications.boundary import APPLICATION, Ref
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.threads import run_within_cpu_limit
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.explain import applications
from orchestr8.master.explain.claims import explain_claim
from orchestr8.master.explain.reachability import compute_reach, load_neighbourhood
from orchestr8.master.scheduler import explain
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.status import problems_route
from orchestr8.master.status.problems.applications import is_health_problem, with_application_health
from orchestr8.master.status.problems.cluster import explain_pod, pod_problem
from orchestr8.master.status.problems.releases import down_sites
from orchestr8.master.storage.health.availability import pod_data_problem
from orchestr8.master.storage.health.backups import claimed_volumes
from orchestr8.master.storage.health.deleted_claims import deletion_problem, missing_claims
from orchestr8.master.storage.health.failover import is_protected, protected_claims
from orchestr8.master.storage.health.failover_forecast import failover_warnings
from orchestr8.master.storage.health.replication import pod_replication_warnings
from orchestr8.master.storage.health.superseded import superseded_problems
from orchestr8.master.storage.trash.earlier_data import find_earlier_data
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem, problem_json

_CLAIMS = "persistentvolumeclaims"
_LEADS_TO = {"Ingress": ("", "services"), "CronJob": ("batch", "jobs")}
_APPLICATION_KINDS = {kind.plural: kind for kind in kinds.KINDS if kind.name in applications.KINDS}


async def why(deps: FeatureDeps, call: Call) -> Response:
    """Explain a pod's state. Details about nodes and other pods require permission to list them.

    Permission to get the path itself, which the viewer role has, also gives the full response.
    """
    if len(call.rest) == 3:
        return await {_CLAIMS: _why_claim, PLURAL: _why_application}.get(call.rest[1], _why_object)(deps, call)
    namespace, name = await _requested_pod(deps, call)
    has_path = call.may(Attributes("get", path=call.request.path))
    if not has_path:
        call.require(Attributes("get", resource="pods", namespace=namespace, name=name))
    sees_cluster = has_path or all(call.may(Attributes("list", resource=each)) for each in ("nodes", "pods"))
    now, view = deps.clock.now(), deps.store.view()
    explanation = explain.explain(view, namespace, name, now)
    pod = view.get(Pod, namespace, name)
    assert pod is not None  # explain() would have raised
    if not sees_cluster:
        explanation = explain.without_others(explanation, pod.spec.node_name)
    deleted = await _deleted_claim_problem(deps, call, pod)
    if deleted is not None or pod_data_problem(view, pod, now) is not None:
        explanation = msgspec.structs.replace(explanation, hints=())  # the scheduler would suggest moving the volume
    problem = deleted or pod_problem(view, pod, now)
    text = explain_pod(pod, problem, explain.format_table(explanation, now), now)
    warnings = pod_replication_warnings(view, [pod], now) + await failover_warnings(deps, protected_claims(view, [pod]))
    for warning in warnings:
        text = f"{text.rstrip()}\nwarning: {warning.text(now)}"
    problem_data = problem_json(problem.id, problem) if problem is not None else None
    return json_response({"text": text, "explanation": explanation, "problem": problem_data})


async def _deleted_claim_problem(deps: FeatureDeps, call: Call, pod: Pod) -> Problem | None:
    """Return the problem of a pod that waits for a deleted claim, if the caller may read that claim."""
    if pod.spec.node_name:
        return None
    namespace, missing = pod.metadata.namespace, missing_claims(deps.store.view())
    name = next((use.claim for use in claims_of(pod) if (namespace, use.claim) in missing), None)
    permissions = Attributes("get", path=call.request.path), Attributes("get", "", _CLAIMS, namespace=namespace)
    if name is None or not any(map(call.may, permissions)):
        return None
    search = await find_earlier_data(deps, call.may, (namespace, name), with_backups=False)
    if (problem := deletion_problem(namespace, name, search.found)) is None:
        return None
    hurts = f"pod {namespace}/{pod.metadata.name}"
    return msgspec.structs.replace(problem, cause=f"claim {name}: {problem.cause}", hurts=hurts, pods=1)


async def _why_claim(deps: FeatureDeps, call: Call) -> Response:
    namespace, _, name = call.rest
    await _prepare_read(deps, call)
    if not call.may(Attributes("get", path=call.request.path)):
        call.require(Attributes("get", resource=_CLAIMS, namespace=namespace, name=name))
    claimed = claimed_volumes(deps.store.view()).get((namespace, name))
    warnings = await failover_warnings(deps, [claimed] if claimed is not None and is_protected(claimed) else [])
    if syntax.label(namespace) or syntax.subdomain(name):  # both become part of a path in the target
        raise NotFound(f'persistentvolumeclaim "{name}" not found in namespace "{namespace}"')
    has_backup = claimed is not None and backup_health(deps.store.view(), claimed.volume, deps.clock.now()).last
    search = await find_earlier_data(deps, call.may, (namespace, name), with_backups=not has_backup)
    warnings = [*warnings, *(superseded_problems(claimed, search.trash) if claimed is not None else ())]
    response = explain_claim(deps.store.view(), namespace, name, deps.clock.now(), warnings, search.found)
    if search.unread and not has_backup:
        response["text"] += f"\nCannot read {' or '.join(search.unread)}, which may have the data of an earlier claim."
    return json_response(response)


async def _why_application(deps: FeatureDeps, call: Call) -> Response:
    """Explain an Application to a caller who may read it and its workloads."""
    namespace, _, name = call.rest
    await _prepare_read(deps, call)
    has_path = call.may(Attributes("get", path=call.request.path))

    def require(verb: str, group: str, plural: str, name: str = "") -> None:
        if not has_path:
            call.require(Attributes(verb, group, plural, namespace=namespace, name=name))

    require("get", GROUP, PLURAL, name)
    require("list", "", "pods")
    known, view = await _known_problems(deps, call, has_path), deps.store.view()
    if (stored := view.stored(STORED_KIND, namespace, name)) is None:
        raise NotFound(f'application "{name}" not found in namespace "{namespace}"')
    found = ApplicationMembers(view, namespace, name)
    members: list[Object] = [*found.workloads, *found.followers, *found.databases]
    members += applications.ingresses_of(view, namespace, members)
    for member in members:
        kind = kinds.by_name(member.kind)
        require("get", kind.group, kind.plural, member.metadata.name)
        if kind.name in _LEADS_TO:
            require("list", *_LEADS_TO[kind.name])
    known += applications.failed_release(view, stored.obj, name, known)
    return json_response(applications.explain_application(view, stored.obj, known, deps.clock.now(), members))


async def _known_problems(deps: FeatureDeps, call: Call, has_path: bool) -> list[Problem]:
    """Return the namespace's problems that the caller may see. The cluster's list may lag behind a release."""
    recent, view = (await deps.recent_status_fn()).problems.values(), deps.store.view()
    listed = [each for each in recent if each.reason != SITE_DOWN and not is_health_problem(each)]
    listed = with_application_health(view, [*listed, *down_sites(view, deps.clock.now())])
    in_namespace, may = (each for each in listed if each.subject.namespace == call.rest[0]), cache(call.may)
    return [each for each in in_namespace if has_path or problems_route.is_visible(each, may)]


async def _why_object(deps: FeatureDeps, call: Call) -> Response:
    """Explain a workload, Service or Ingress to a caller who may read it and the objects that it leads to."""
    namespace, plural, name = call.rest
    if (kind := _APPLICATION_KINDS.get(plural)) is None:
        raise BadRequest(
            f"`why` takes a pod, workload, Service, Ingress, claim or namespace; for {plural}, use "
            f"`orchestr8 describe {quote(plural)}/{quote(name)} -n {namespace}`"
        )
    is_namespace = kind.name == "Namespace"
    if is_namespace and name != namespace:  # permissions apply to the namespace in the path
        raise BadRequest(f"to explain this namespace, add `-n {quote(name)}`")
    await _prepare_read(deps, call)
    if not (has_path := call.may(Attributes("get", path=call.request.path))):
        call.require(Attributes("get", kind.group, plural, namespace=namespace, name=name))
        call.require(Attributes("list", "", "pods", namespace=namespace))
        if kind.name in _LEADS_TO:
            call.require(Attributes("list", *_LEADS_TO[kind.name], namespace=namespace))
    known, view = await _known_problems(deps, call, has_path), deps.store.view()
    if (stored := view.stored(kind.name, "" if is_namespace else namespace, name)) is None:
        where = "" if is_namespace else f' in namespace "{namespace}"'
        raise NotFound(f'{kind.singular} "{name}" not found{where}')
    scope = boundaries_in(view, namespace).owner_of(Ref(kind.name, name))
    owner = scope.name if scope is not None and scope.kind == APPLICATION else ""
    if owner and call.may(Attributes("get", GROUP, PLURAL, namespace=namespace, name=owner)):
        known += applications.failed_release(view, stored.obj, owner, known)
    return json_response(applications.explain_application(view, stored.obj, known, deps.clock.now()))


async def reach(deps: FeatureDeps, call: Call) -> Response:
    """List a pod's peers in the namespaces where the caller may list pods and network policies."""
    namespace, name = await _requested_pod(deps, call)
    for permission in _peer_permissions(namespace):
        call.require(permission)

    def is_visible(other: str) -> bool:
        return all(map(call.may, _peer_permissions(other)))

    neighbourhood = load_neighbourhood(deps.store.view(), namespace, name, is_visible)
    result = msgspec.to_builtins(
        await run_within_cpu_limit(partial(compute_reach, neighbourhood), "the NetworkPolicies")
    )
    return json_response({**result, "allNamespaces": is_visible("")})


def _peer_permissions(namespace: str) -> tuple[Attributes, ...]:
    return (
        Attributes("list", resource="pods", namespace=namespace),
        Attributes("list", "networking.k8s.io", "networkpolicies", namespace=namespace),
    )


async def _requested_pod(deps: FeatureDeps, call: Call) -> tuple[str, str]:
    if len(call.rest) != 2:
        raise NotFound(NO_SUCH_RESOURCE)
    await _prepare_read(deps, call)
    return call.rest[0], call.rest[1]


async def _prepare_read(deps: FeatureDeps, call: Call) -> None:
    if call.request.method not in ("GET", "HEAD"):
        raise NotFound(NO_SUCH_RESOURCE)
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
