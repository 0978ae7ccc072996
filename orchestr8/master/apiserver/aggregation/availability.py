"""Find out whether aggregated API servers are available while this master leads, and write their condition.

The Service and its endpoints are looked at every second, but only while there is such a server. The server itself is
asked for its discovery document when they have changed, and again from time to time. Reasons are Kubernetes'.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import trio

from orchestr8.api.api_services import APIService
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service
from orchestr8.errors import Expired, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.aggregation.client import AGGREGATOR, ExtensionClient
from orchestr8.master.apiserver.aggregation.requests import remote_services
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.pod_connections import ready_endpoints
from orchestr8.master.batches import key_of
from orchestr8.master.controllers.api_services import group_version, with_availability
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.protocols import TransactionProposer
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, UpdateStatus
from orchestr8.store.view import View

_LOOK_SECONDS = 1.0
_AVAILABLE_SECONDS = 30.0  # between two questions to a server that has answered
_FAILING_SECONDS = 3.0
_ANSWER_SECONDS = 5.0
_TRIES = 3  # one lost connection must not take the group away from all clients


class Availability(NamedTuple):
    """Hold the words of the condition Available."""

    status: str
    reason: str
    message: str


_PASSED = Availability("True", "Passed", "all checks passed")


async def check_availability(leadership: TransactionProposer, deps: ApiDeps, client: ExtensionClient) -> None:
    """Keep the conditions true during one term of leadership, until cancelled."""
    watched: set[tuple[str, str]] = set()

    async def follow(key: tuple[str, str]) -> None:
        await _follow(leadership, deps, client, key)
        watched.remove(key)

    async with trio.open_nursery() as nursery:
        while True:
            view = deps.store.view()
            for key in sorted(remote_services(view).keys() - watched):
                watched.add(key)
                nursery.start_soon(follow, key)
            with suppress(Expired):
                async with deps.store.watch(view.revision, Key("APIService", "", "")) as changes:
                    await anext(changes)


async def _follow(
    leadership: TransactionProposer, deps: ApiDeps, client: ExtensionClient, key: tuple[str, str]
) -> None:
    """Check one APIService until it is gone."""
    asked_with, ask_at, answer = None, 0.0, _PASSED
    while (api_service := remote_services(deps.store.view()).get(key)) is not None:
        found = service_problem(deps.store.view(), api_service)
        if found is not None:
            asked_with = None
        elif asked_with != api_service.spec or ask_at <= trio.current_time():
            asked_with, answer = api_service.spec, await _ask(client, api_service)
            ask_at = trio.current_time() + (_AVAILABLE_SECONDS if answer == _PASSED else _FAILING_SECONDS)
        now = deps.clock.now()
        checked = with_availability(api_service, *(found or answer), now)
        if checked != api_service:
            try:
                plan = Plan((UpdateStatus(checked),))
                for txn in transactions(deps.store.view(), key_of(api_service), plan, now, deps.names):
                    await leadership.propose(txn)
            except Orchestr8Error as error:
                get_logger().debug("availability overtaken", name=api_service.metadata.name, code=error.code)
        await trio.sleep(_LOOK_SECONDS)


def service_problem(view: View, api_service: APIService) -> Availability | None:
    """Return why the server's Service leads nowhere, or None."""
    reference = api_service.spec.service
    assert reference is not None
    name, namespace = reference.name or "", reference.namespace or ""
    service, called = view.get(Service, namespace, name), f'service/{name} in "{namespace}"'
    if service is None:
        return Availability("False", "ServiceNotFound", f"{called} is not present")
    if service.spec.type == "ExternalName":
        return None
    port = next((each.name or "" for each in service.spec.ports if each.port == reference.port), None)
    if port is None:
        return Availability("False", "ServicePortError", f"{called} is not listening on port {reference.port}")
    if not any(each.metadata.labels.get(SERVICE_NAME) == name for each in view.list(EndpointSlice, namespace)):
        return Availability("False", "EndpointsNotFound", f"cannot find endpointslices for {called}")
    if not any(ready_endpoints(view, service, (port,))):
        message = f'endpointslices for {called} have no addresses with port name "{port}"'
        return Availability("False", "MissingEndpoints", message)
    return None


async def _ask(client: ExtensionClient, api_service: APIService) -> Availability:
    service, path = api_service.spec.service, "/apis/{}/{}".format(*group_version(api_service))
    assert service is not None
    failure = "context deadline exceeded"
    for _ in range(_TRIES):
        with trio.move_on_after(_ANSWER_SECONDS):
            try:
                await client.get(api_service.metadata.name, path, AGGREGATOR)
                return _PASSED
            except Orchestr8Error as error:
                failure = error.message
    url = f"https://{service.name}.{service.namespace}.svc:{service.port}{path}"
    return Availability("False", "FailedDiscoveryCheck", f"failing or missing response from {url}: {failure}")
