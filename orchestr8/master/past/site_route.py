"""Request the sites of an application's workload through a proxy, for a rollback that is waited for.

    GET /orchestr8/v1/site-checks/NAMESPACE/PLURAL/NAME

The response has a sentence for each site that is down. The client may be unable to reach the proxies itself.
"""

from __future__ import annotations

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.network.ingress import GROUP
from orchestr8.applications import site_check, site_health
from orchestr8.applications.boundary import application_of
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.applications.health import served_hosts
from orchestr8.master.explain.applications import ingresses_of
from orchestr8.master.ingress.site_probe import probe_site
from orchestr8.master.storage.restore_points.notes import WORKLOAD_TYPES

_RULES_SECONDS = 0.5


async def answer(deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET" or len(call.rest) != 3 or not all(call.rest) or call.rest[1] not in WORKLOAD_TYPES:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name = call.rest
    call.require(Attributes("list", GROUP, "ingresses", namespace=namespace))
    call.require(Attributes("get", "apps", plural, namespace=namespace, name=name))
    view, failures = deps.store.view(), list[str]()
    workload = view.get(WORKLOAD_TYPES[plural], namespace, name)
    is_stopped = workload is not None and getattr(workload.spec, "replicas", None) == 0
    ingresses = ingresses_of(view, namespace, [workload]) if workload and not is_stopped else []
    hosts = {host for each in ingresses if application_of(each.metadata.labels) for host in served_hosts(each)[:1]}

    async def check(host: str) -> None:
        result = await probe_site(deps, namespace, host)
        if result not in (None, site_check.UNREACHABLE) and not site_health.has_answered(result):
            cause = "does not respond" if result == site_check.NO_RESPONSE else f"responds with {result}"
            failures.append(f"the site {host} {cause}")

    if hosts:
        await deps.wait_for_rules(namespace, _RULES_SECONDS)  # or an old pod could answer
    async with trio.open_nursery() as nursery:
        for host in hosts:
            nursery.start_soon(check, host)
    return json_response({"failures": sorted(failures)})
