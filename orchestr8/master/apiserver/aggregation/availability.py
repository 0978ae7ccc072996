"""Check aggregated API servers from the leader, and maintain their Available condition.

While such a server is registered, its Service and endpoints are checked every second. Its discovery document is fetched
when those change, and periodically. The condition reasons are the same as in Kubernetes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import trio

from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service
from orchestr8.error_boundary import raising, run_with_restarts
from orchestr8.errors import Expired, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.aggregation.client import AGGREGATOR, ExtensionClient
from orchestr8.master.apiserver.aggregation.requests import remote_services
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.pod_connections import ready_endpoints
from orchestr8.master.controllers.cluster.api_services import group_version, with_availability
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, UpdateStatus
from orchestr8.store.view import View

_POLL_SECONDS = 1.0
_AVAILABLE_SECONDS = 30.0  # probe interval for a healthy server
_FAILING_SECONDS = 3.0
_TIMEOUT_SECONDS = 5.0
_ATTEMPTS = 3  # a single lost connection must not make the group unavailable to all clients


class Availability(NamedTuple):
    """Fields of the Available condition."""

    status: str
    reason: str
    message: str


_PASSED = Availability("True", "Passed", "all checks passed")


async def check_availability(leadership: TransactionProposer, deps: ApiDeps, client: ExtensionClient) -> None:
    """Keep the conditions up to date for one leadership term, until cancelled."""
    watched: set[tuple[str, str]] = set()

    async def monitor(key: tuple[str, str]) -> None:
        await run_with_restarts("an APIService's monitor", _monitor, leadership, deps, client, key)
        watched.remove(key)

    async with trio.open_nursery() as nursery:
        while True:
            view = deps.store.view()
            for key in sorted(remote_services(view).keys() - watched):
                watched.add(key)
                nursery.start_soon(monitor, key)
            with suppress(Expired):
                async with deps.store.watch(view.revision, Key("APIService", "", "")) as changes:
                    await anext(changes)


async def _monitor(
    leadership: TransactionProposer, deps: ApiDeps, client: ExtensionClient, key: tuple[str, str]
) -> None:
    """Monitor one APIService until it is deleted."""
    probed_spec, next_probe_at, result = None, 0.0, _PASSED
    while (api_service := remote_services(deps.store.view()).get(key)) is not None:
        problem = service_problem(deps.store.view(), api_service)
        if problem is not None:
            probed_spec = None
        elif probed_spec != api_service.spec or next_probe_at <= trio.current_time():
            probed_spec, result = api_service.spec, await _probe(client, api_service)
            next_probe_at = trio.current_time() + (_AVAILABLE_SECONDS if result == _PASSED else _FAILING_SECONDS)
        now = deps.clock.now()
        checked = with_availability(api_service, *(problem or result), now)
        if checked != api_service:
            try:
                plan = Plan((UpdateStatus(checked),))
                for txn in transactions(deps.store.view(), key_of(api_service), plan, now, deps.names):
                    await leadership.propose(txn)
            except Orchestr8Error as error:
                get_logger().debug(
                    "cannot update the availability; will retry", name=api_service.metadata.name, code=error.code
                )
        await trio.sleep(_POLL_SECONDS)


def service_problem(view: View, api_service: APIService) -> Availability | None:
    """Return why the server's Service has no usable backend, or None."""
    reference = api_service.spec.service
    assert reference is not None
    name, namespace = reference.name or "", reference.namespace or ""
    service, label = view.get(Service, namespace, name), f'service/{name} in "{namespace}"'
    if service is None:
        return Availability("False", "ServiceNotFound", f"{label} is not present")
    if service.spec.type == "ExternalName":
        return None
    port = next((each.name or "" for each in service.spec.ports if each.port == reference.port), None)
    if port is None:
        return Availability("False", "ServicePortError", f"{label} is not listening on port {reference.port}")
    if not any(each.metadata.labels.get(SERVICE_NAME) == name for each in view.list(EndpointSlice, namespace)):
        return Availability("False", "EndpointsNotFound", f"cannot find endpointslices for {label}")
    if not any(ready_endpoints(view, service, (port,))):
        message = f'endpointslices for {label} have no addresses with port name "{port}"'
        return Availability("False", "MissingEndpoints", message)
    return None


async def _probe(client: ExtensionClient, api_service: APIService) -> Availability:
    service, path = api_service.spec.service, "/apis/{}/{}".format(*group_version(api_service))
    assert service is not None
    failure = "context deadline exceeded"
    for _ in range(_ATTEMPTS):
        with trio.move_on_after(_TIMEOUT_SECONDS):
            try:
                with raising(Orchestr8Error, "an APIService's probe", name=api_service.metadata.name):
                    await client.get(api_service.metadata.name, path, AGGREGATOR)
                return _PASSED
            except Orchestr8Error as error:
                failure = error.message
    url = f"https://{service.name}.{service.namespace}.svc:{service.port}{path}"
    return Availability("False", "FailedDiscoveryCheck", f"failing or missing response from {url}: {failure}")
