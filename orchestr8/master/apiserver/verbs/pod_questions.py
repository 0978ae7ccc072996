"""Answer questions about one pod, for whoever may read it.

GET /orchestr8/v1/why/NAMESPACE/POD      why it does not run, or why it is on its node
GET /orchestr8/v1/reach/NAMESPACE/POD    who may talk to it, and to whom it may talk
"""

from __future__ import annotations

from functools import partial

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import run_within_cpu_limit
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.problems.cluster import explain_pod, pod_problem
from orchestr8.master.reach import neighbourhood_of, reach_of
from orchestr8.master.scheduler import explain
from orchestr8.problems import problem_json


async def why(deps: ApiDeps, call: Call) -> Response:
    """Explain a pod. What the answer tells of nodes and of others' pods needs the right to list them.

    The right to get the path gives the whole answer too, as the role of viewers has it.
    """
    namespace, name = await _pod_asked_for(deps, call)
    has_path = call.may(Attributes("get", path=call.request.path))
    if not has_path:
        call.require(Attributes("get", resource="pods", namespace=namespace, name=name))
    sees_cluster = has_path or all(call.may(Attributes("list", resource=each)) for each in ("nodes", "pods"))
    now, view = deps.clock.now(), deps.store.view()
    explanation = explain.explain(view, namespace, name, now)
    pod = view.get(Pod, namespace, name)
    assert pod is not None  # else explain had raised
    if not sees_cluster:
        explanation = explain.without_others(explanation, pod.spec.node_name)
    problem = pod_problem(view, pod, now)
    text = explain_pod(pod, problem, explain.format_table(explanation, now), now)
    shown = problem_json(problem.id, problem) if problem is not None else None
    return json_response({"text": text, "explanation": explanation, "problem": shown})


async def reach(deps: ApiDeps, call: Call) -> Response:
    """List a pod's peers in the namespaces whose pods and policies the caller may list."""
    namespace, name = await _pod_asked_for(deps, call)
    for right in _rights_to_see_peers(namespace):
        call.require(right)

    def is_visible(other: str) -> bool:
        return all(map(call.may, _rights_to_see_peers(other)))

    around = neighbourhood_of(deps.store.view(), namespace, name, is_visible)
    answer = msgspec.to_builtins(await run_within_cpu_limit(partial(reach_of, around), "the NetworkPolicies"))
    return json_response({**answer, "allNamespaces": is_visible("")})


def _rights_to_see_peers(namespace: str) -> tuple[Attributes, ...]:
    return (
        Attributes("list", resource="pods", namespace=namespace),
        Attributes("list", "networking.k8s.io", "networkpolicies", namespace=namespace),
    )


async def _pod_asked_for(deps: ApiDeps, call: Call) -> tuple[str, str]:
    if call.request.method not in ("GET", "HEAD") or len(call.rest) != 2:
        raise NotFound(NO_SUCH_RESOURCE)
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    return call.rest[0], call.rest[1]
