"""Serve /orchestr8/v1/notifications. Channels are Secrets, so the caller's permissions on Secrets apply.

``GET`` lists the channels of one ``?namespace=`` or of all namespaces. ``POST /NAMESPACE/NAME`` adds a channel with the
keys in the body, and ``DELETE`` removes it. ``POST /NAMESPACE/NAME/test`` sends a test message. On
``/NAMESPACE/NAME/logs``, ``POST`` and ``DELETE`` switch crash logs on and off.
Responses never contain credentials.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from typing import Any

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.validation import syntax
from orchestr8.errors import BadRequest, Cause, Invalid, NotFound, Orchestr8Error, TooManyRequests, Unavailable
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.notifications import crash_logs, record
from orchestr8.master.notifications.channels import (
    CLUSTER_NAMESPACE,
    SECRET_TYPE,
    Channel,
    blocked_address_message,
    channels,
    check_channel_limit,
    parse_settings,
)
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.formats import JSON, TEXT
from orchestr8.master.notifications.notifier import Notifier
from orchestr8.master.notifications.responses import describe_unconfirmed
from orchestr8.store.command import ABSENT, Compare, Txn
from orchestr8.util.addresses import parse_address

_RECORD_SECONDS = 2


class NotificationRoute:
    """Handles requests from `orchestr8 notify` and from the dashboard's notifications page."""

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
                channel = await _find_channel(deps, call, "delete", namespace, name)
                options = msgspec.json.encode({"preconditions": {"uid": channel.uid}})
                return _without_secret(await call.api("DELETE", f"{_secrets_path(namespace)}/{name}", body=options))
            case "POST", [namespace, name, "test"]:
                return await self._test(deps, await _find_channel(deps, call, "update", namespace, name))
            case "POST" | "DELETE", [namespace, name, "logs"]:
                return await _switch_logs(deps, call, await _find_channel(deps, call, "update", namespace, name))
        raise NotFound(NO_SUCH_RESOURCE)

    async def _add(self, deps: ApiDeps, call: Call, namespace: str, name: str) -> AnyResponse:
        call.require(Attributes("create", "", "secrets", namespace=namespace))
        if why := syntax.subdomain(name):
            raise Invalid(f"name: {why}", (Cause("name", why),))
        texts = {key: text for key, text in call.request.json(dict[str, str]).items() if text}
        settings = parse_settings(namespace, {key: text.encode() for key, text in texts.items()})
        if settings.is_heartbeat and namespace == CLUSTER_NAMESPACE:
            call.require(Attributes(verb="get", path="/orchestr8/v1/status"))  # its calls reveal the cluster's health
        with contextlib.suppress(ValueError):  # a hostname is checked each time it is resolved
            what = self._notifier.guard().refusal(parse_address(settings.address.host))
            if what and namespace != CLUSTER_NAMESPACE:
                raise BadRequest(blocked_address_message(what))
        check_channel_limit(Counter(each.namespace for each in channels(deps.store.view())), namespace)
        secret = {"metadata": {"name": name}, "type": SECRET_TYPE, "stringData": texts}
        return _without_secret(await call.api("POST", _secrets_path(namespace), body=msgspec.json.encode(secret)))

    async def _test(self, deps: ApiDeps, channel: Channel) -> Response:
        """Send a test message.

        The request itself succeeds. In the response, ``error`` is "" if delivery worked, and ``note`` says what the
        service cannot confirm.
        """
        if channel.namespace in self._testing:
            raise TooManyRequests("another channel test is in progress in this namespace")
        error, note = channel.unusable, ""
        self._testing.add(channel.namespace)
        try:
            if channel.settings is not None:
                error = await self._notifier.send(channel, channel.settings, Notice(is_test=True), deps.names.uid())
                note = describe_unconfirmed(channel.settings)
        except Unavailable as failure:
            error = failure.message
        finally:
            self._testing.remove(channel.namespace)
        # Tests also run without a quorum or with a full store, and their result is then only returned.
        with trio.move_on_after(_RECORD_SECONDS), contextlib.suppress(Orchestr8Error):
            test, view = record.ChannelTest(deps.clock.now(), error), deps.store.view()
            write = record.put(view, channel, test, deps.names.uid(), test.at)
            stored = view.stored(*write.key)
            unchanged = Compare(write.key, stored.revision if stored else ABSENT)
            await deps.store.propose(Txn(deps.names.uid(), (unchanged,), (write,)))
        return json_response({"master": self._notifier.me, "error": error, "note": note})


async def _switch_logs(deps: ApiDeps, call: Call, channel: Channel) -> Response:
    if channel.settings is None:
        raise BadRequest(f"the channel is misconfigured: {channel.unusable}")
    is_on = call.request.method == "POST"
    if is_on and channel.settings.is_heartbeat:
        raise BadRequest(
            "a heartbeat has no content, so it cannot include log lines: choose a channel that gets alerts"
        )
    for namespace in (channel.settings.namespaces or ("",)) if is_on else ():
        call.require(crash_logs.log_permission(namespace))
    await crash_logs.set_owner(deps, channel.uid, channel.version, call.identity if is_on else None)
    return json_response({"logs": is_on})


async def _list(deps: ApiDeps, call: Call, namespace: str) -> Response:
    call.require(Attributes("list", "", "secrets", namespace=namespace))
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    view = deps.store.view()
    listed = [_describe_channel(deps, each) for each in channels(view) if namespace in ("", each.namespace)]
    return json_response({"channels": listed})


def _describe_channel(deps: ApiDeps, channel: Channel) -> dict[str, Any]:
    settings, state = channel.settings, record.read(deps.store.view(), channel)
    test = None if settings is None or settings.is_heartbeat else record.read_test(deps.store.view(), channel)
    if test is not None and state.sent_at is not None and test.at < state.sent_at:
        test = None  # a later alert says more
    error = state.failure.error if state.failure else state.retrying or (test.error if test else "")
    sent_at = test.at if test and not test.error else state.sent_at
    reader, why_stopped = crash_logs.find_log_reader(deps, channel)
    described = {
        "namespace": channel.namespace,
        "name": channel.name,
        "state": "Unusable"
        if settings is None
        else "Failing"
        if error
        else "Paused"
        if state.paused
        else "Working"
        if sent_at
        else "Idle",
        "error": channel.unusable or error or state.paused,
        "sentAt": sent_at,
        "heartbeat": settings is not None and settings.is_heartbeat,
        "logsAs": reader.user if reader else "",
        "logsError": why_stopped and f"{why_stopped}: run `orchestr8 notify logs {channel.typed}`",
        "target": "",
        "hears": "",
    }
    if settings is not None:
        address = settings.address
        service = "webhook" if settings.format in (JSON, TEXT) else settings.format
        described["target"] = f"{', '.join(settings.recipients) or service} at {address.host}:{address.port}"
        everything = "cluster failures" if settings.failures_only or settings.is_heartbeat else "the whole cluster"
        described["hears"] = ", ".join(settings.namespaces) or everything
    return described


async def _find_channel(deps: ApiDeps, call: Call, verb: str, namespace: str, name: str) -> Channel:
    call.require(Attributes(verb, "", "secrets", namespace=namespace, name=name))
    await deps.store.read_barrier()
    for each in channels(deps.store.view()):
        if (each.namespace, each.name) == (namespace, name):
            return each
    raise NotFound(f'channel "{name}" not found in namespace {namespace}: see `orchestr8 notify list`')


def _secrets_path(namespace: str) -> str:
    return f"/api/v1/namespaces/{namespace}/secrets"


def _without_secret(response: AnyResponse) -> AnyResponse:
    if isinstance(response, Response) and response.status < 300:
        return Response(status=response.status, body=b"{}")
    return response
