"""Serve /orchestr8/v1/notifications, with the caller's rights on the Secrets that channels are.

``GET`` lists the channels, of one ``?namespace=`` or of all. ``POST /NAMESPACE/NAME`` adds one with the body's keys,
``DELETE`` there removes it, and ``POST /NAMESPACE/NAME/test`` sends a message at once. No answer has a credential.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from typing import Any

import msgspec

from orchestr8.addresses import parse_address
from orchestr8.api import syntax
from orchestr8.api.access.rules import Attributes
from orchestr8.errors import BadRequest, NotFound, TooManyRequests, Unavailable
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.notifications import record
from orchestr8.master.notifications.channels import (
    CLUSTER_NAMESPACE,
    SECRET_TYPE,
    Channel,
    channels,
    check_room,
    parse_settings,
    refusal_text,
)
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.notifier import Notifier
from orchestr8.store.view import View


class NotificationRoute:
    """Answers the requests of `orchestr8 notify` and of the dashboard's page."""

    def __init__(self, notifier: Notifier) -> None:
        self._notifier = notifier
        self._testing: set[str] = set()  # namespaces

    async def answer(self, deps: ApiDeps, call: Call) -> AnyResponse:
        match call.request.method, call.rest:
            case "GET", []:
                return await _list(deps, call, call.request.query.text("namespace"))
            case "POST", [namespace, name]:
                return await self._add(deps, call, namespace, name)
            case "DELETE", [namespace, name]:
                channel = await _channel(deps, call, "delete", namespace, name)
                options = msgspec.json.encode({"preconditions": {"uid": channel.uid}})
                return _without_secret(await call.api("DELETE", f"{_secrets(namespace)}/{name}", body=options))
            case "POST", [namespace, name, "test"]:
                return await self._test(deps, await _channel(deps, call, "update", namespace, name))
        raise NotFound(NO_SUCH_RESOURCE)

    async def _add(self, deps: ApiDeps, call: Call, namespace: str, name: str) -> AnyResponse:
        call.require(Attributes("create", "", "secrets", namespace=namespace))
        if why := syntax.subdomain(name):
            raise BadRequest(f"name: {why}")
        texts = {key: text for key, text in call.request.json(dict[str, str]).items() if text}
        settings = parse_settings(namespace, {key: text.encode() for key, text in texts.items()})
        with contextlib.suppress(ValueError):  # a host's name is checked each time that it is resolved
            what = self._notifier.guard().refusal(parse_address(settings.address.host))
            if what and namespace != CLUSTER_NAMESPACE:
                raise BadRequest(refusal_text(what))
        check_room(Counter(each.namespace for each in channels(deps.store.view())), namespace)
        secret = {"metadata": {"name": name}, "type": SECRET_TYPE, "stringData": texts}
        return _without_secret(await call.api("POST", _secrets(namespace), body=msgspec.json.encode(secret)))

    async def _test(self, deps: ApiDeps, channel: Channel) -> Response:
        """Answer with ``error``, which is "" if the channel took the message: the request itself has succeeded."""
        if channel.namespace in self._testing:
            raise TooManyRequests("another test of this namespace's channels is under way")
        error = channel.unusable
        self._testing.add(channel.namespace)
        try:
            if channel.settings is not None:
                await self._notifier.send(channel, channel.settings, Notice(is_test=True), deps.names.uid())
        except Unavailable as failure:
            error = failure.message
        finally:
            self._testing.remove(channel.namespace)
        return json_response({"master": self._notifier.me, "error": error})


async def _list(deps: ApiDeps, call: Call, namespace: str) -> Response:
    call.require(Attributes("list", "", "secrets", namespace=namespace))
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    view = deps.store.view()
    listed = [_described(view, each) for each in channels(view) if namespace in ("", each.namespace)]
    return json_response({"channels": listed})


def _described(view: View, channel: Channel) -> dict[str, Any]:
    settings, told = channel.settings, record.read(view, channel)
    described = {
        "namespace": channel.namespace,
        "name": channel.name,
        "state": "Unusable"
        if settings is None
        else "Failing"
        if told.failure
        else "Working"
        if told.sent_at
        else "Idle",
        "error": channel.unusable or (told.failure.error if told.failure else ""),
        "sentAt": told.sent_at,
        "target": "",
        "hears": "",
    }
    if settings is not None:
        address = settings.address
        described["target"] = f"{', '.join(settings.recipients) or 'webhook'} at {address.host}:{address.port}"
        everything = "failures of the cluster" if settings.failures_only else "the whole cluster"
        described["hears"] = ", ".join(settings.namespaces) or everything
    return described


async def _channel(deps: ApiDeps, call: Call, verb: str, namespace: str, name: str) -> Channel:
    call.require(Attributes(verb, "", "secrets", namespace=namespace, name=name))
    await deps.store.read_barrier()
    for each in channels(deps.store.view()):
        if (each.namespace, each.name) == (namespace, name):
            return each
    raise NotFound(f'there is no channel "{name}" in {namespace}: orchestr8 notify list shows those that there are')


def _secrets(namespace: str) -> str:
    return f"/api/v1/namespaces/{namespace}/secrets"


def _without_secret(response: AnyResponse) -> AnyResponse:
    if isinstance(response, Response) and response.status < 300:
        return Response(status=response.status, body=b"{}")
    return response
