"""Handle one request, independently of the transport: authenticate, parse the path, authorize and run the verb.

Every error is converted to a Kubernetes Status here. An unexpected exception is logged, counted and returned as a 500
instead of crashing the process. Clients retry on other masters, so a request that triggers a bug could otherwise take
down all masters in turn.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Coroutine
from functools import cached_property, partial
from typing import Any

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.metrics import GROUP as METRICS
from orchestr8.api.custom.kind import CustomKind
from orchestr8.applications.public_host import TOKEN_HEADER
from orchestr8.errors import MasterReplaced, NotFound, Orchestr8Error, Unauthenticated
from orchestr8.logs import get_logger
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.oidc.authenticator import retry_with_keys
from orchestr8.master.access.oidc.provider import KeysPending
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.admission.connections import admit_connection
from orchestr8.master.apiserver.aggregation import requests as aggregated
from orchestr8.master.apiserver.aggregation.handler import Aggregator
from orchestr8.master.apiserver.audit import audit_entry, is_recorded, may_parse_body
from orchestr8.master.apiserver.authentication import (
    ANONYMOUS,
    authenticate,
    impersonate,
    is_dashboard_path,
    is_from_browser,
)
from orchestr8.master.apiserver.deadline import RequestDeadline
from orchestr8.master.apiserver.deps import AdminRoute, ApiDeps, AuditRecorder
from orchestr8.master.apiserver.fairness.budget import account_of, current_budget, decoded_size
from orchestr8.master.apiserver.fairness.classify import classify, is_stream
from orchestr8.master.apiserver.fairness.executor import FairExecutor
from orchestr8.master.apiserver.fairness.streams import StreamLimiter, StreamReauthorizer
from orchestr8.master.apiserver.formats import tables
from orchestr8.master.apiserver.formats.metadata import requested_metadata
from orchestr8.master.apiserver.messages import AnyResponse, ClientGone, RelayedResponse, Request, Response
from orchestr8.master.apiserver.non_resource_paths import PathHandler
from orchestr8.master.apiserver.own_routes import OWN_API, Call, allowance_of
from orchestr8.master.apiserver.public_requests import as_direct_request, check_public_identity
from orchestr8.master.apiserver.request_warnings import RequestWarnings
from orchestr8.master.apiserver.routes import (
    NO_SUCH_RESOURCE,
    PROXY,
    ResourceTarget,
    is_custom_path,
    request_verb,
    resource_target,
)
from orchestr8.master.apiserver.stale import accepts_stale, with_headers, with_staleness
from orchestr8.master.apiserver.statuses import NO_SUBJECT, error_response
from orchestr8.master.apiserver.verbs import certificates, computed, lists, reviews
from orchestr8.master.apiserver.verbs.objects import ObjectHandler
from orchestr8.master.apiserver.verbs.options import is_dry_run, warning_headers
from orchestr8.master.apiserver.verbs.proxy.handler import ProxyHandler
from orchestr8.master.apiserver.verbs.selection import parse_selection
from orchestr8.master.apiserver.verbs.streams.commands import attach, execute
from orchestr8.master.apiserver.verbs.streams.forward import forward
from orchestr8.master.apiserver.verbs.streams.logs import logs
from orchestr8.master.apiserver.verbs.subresources import SubresourceHandler
from orchestr8.master.apiserver.verbs.tokens import TokenHandler
from orchestr8.master.apiserver.verbs.watch import WatchHandler
from orchestr8.master.apiserver.versions import local_conversion
from orchestr8.master.apiserver.versions.catalog import KindCatalog

_READS = ("get", "list", "watch")
_PROCESS_PATHS = ("/healthz", "/livez", "/metrics")  # still served by a replaced master
_COLLECTION_VERBS = ("list", "deletecollection")


class ApiHandler:
    """The API of one master. Transports, simulations and tests only need ``handle``."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._objects = ObjectHandler(deps)
        self._subresources = SubresourceHandler(deps, self._objects)
        self._watches = WatchHandler(deps)
        self._catalog = KindCatalog()
        self._aggregator = Aggregator(deps, self._catalog)
        self._tokens = TokenHandler(deps)
        self._proxy = ProxyHandler(deps)
        self._stream_limiter = StreamLimiter()
        self._reauthorizer = StreamReauthorizer()
        self._paths = PathHandler(deps, self._catalog, self._tokens, self._watches)

    @cached_property
    def _executor(self) -> FairExecutor:
        """Return the executor, creating it lazily: trio never releases it, and inner requests may not need it."""
        return self._deps.executor or FairExecutor(self._deps.clock.processor_seconds)

    async def handle(self, request: Request, *, inner: bool = False) -> AnyResponse:
        """Return the response to a request. No request content can make this raise.

        A stream in the response may raise Orchestr8Error or ClientGone while it runs. An ``inner`` request is made by
        this master. It is part of the request in progress, if there is one. Otherwise it comes from a stream or a
        background job, and gets its own budget and place in the queues, but is not rejected when those are full.
        """
        started = trio.current_time()
        target: ResourceTarget | None = None
        warnings = RequestWarnings()
        confirm_revocation = None
        is_nested = inner and (outer := current_budget.get()) is not None and outer.is_open
        try:
            self._reject_if_replaced(request)
            if is_public := TOKEN_HEADER in request.headers:
                request = as_direct_request(request, self._deps.store.view())
            with warnings, RequestDeadline() as deadline:
                try:
                    identity = self._authenticate(request)
                except KeysPending:
                    identity = await retry_with_keys(partial(self._authenticate, request))
                if is_public:
                    check_public_identity(identity)
                identity = impersonate(identity, request.headers, self._deps.store.view())
                if revoked_at := self._deps.trust.revoked.get(identity.user):  # an older credential was rejected above
                    identity = msgspec.structs.replace(identity, issued_after=revoked_at)
                if request.identity_extra:
                    identity = msgspec.structs.replace(identity, extra={**identity.extra, **request.identity_extra})
                request = msgspec.structs.replace(request, identity=identity)
                is_aggregated = self._aggregator.concerns(request)
                target = None if is_aggregated else await self._parse_target(request.path)
                flow = classify(request, target, self._deps.store.view())
                is_long_running = target is not None and is_stream(request, target)
                if (timeout := request.query.text("timeout")) and not is_long_running and not is_aggregated:
                    deadline.shorten(timeout)
                if not inner and request.method not in ("GET", "HEAD") and (watch := self._deps.watch_revocations):
                    confirm_revocation = watch(identity, target.kind.kind if target is not None else "")
                if is_nested:
                    response = await self._dispatch(request, target, is_aggregated)
                else:
                    name = self._route_name(request)
                    allowance = allowance_of("" if isinstance(self._deps.routes.get(name), AdminRoute) else name)
                    budget = deadline.open_budget(identity.user, allowance, self._executor.held_bytes)
                    budget.hold_memory(decoded_size(request.body))
                    # When another master stops, all its watches reconnect here at once, and none may be rejected.
                    work = self._dispatch(request, target, is_aggregated)
                    response = await self._executor.run(flow, work, refusable=not is_long_running and not inner)
                if target is not None and isinstance(target.kind, CustomKind) and target.kind.deprecation:
                    response = with_headers(response, warning_headers((target.kind.deprecation,)))
                if accepts_stale(request):
                    response = with_staleness(response, self._deps.staleness_fn(), self._deps.store.revision)
            # This wait has its own limit. The write has succeeded, so the request must not time out any more.
            if confirm_revocation is not None and (warning := await confirm_revocation()):
                warnings.texts.append(warning)
        except Orchestr8Error as error:
            response = error_response(error, target.status_subject if target is not None else NO_SUBJECT)
        except Exception as error:  # noqa: BLE001 - see the module docstring
            response = error_response(self._internal_error(request, error))
        if warnings.texts:
            response = with_headers(response, warning_headers(warnings.texts))
        if request.headers.get("user-agent", "").startswith(_OUR_CLIENT):
            response = with_headers(response, ((_MASTERS_HEADER, self._deps.masters.fingerprint()),))
        if self._deps.audit is not None and is_recorded(request, target):
            response = await self._with_audit_record(self._deps.audit, request, target, response)
        self._paths.metrics.requests.count(
            request, target, getattr(response, "status", 101), trio.current_time() - started
        )
        return self._guarded(request, response)

    async def run(self) -> None:
        """Reauthorize open streams periodically, until cancelled."""
        await self._reauthorizer.run(self._deps.trust.wait_changed)

    def check_before_body(self, request: Request) -> bool:
        """Authenticate a request before its body is read. Raises Unauthenticated.

        Return whether to discard the body. No anonymous path needs one, and anonymous bodies would use up the memory
        budget of authenticated users.
        """
        return bool(self._deps.replaced_fn()) or self._is_anonymous(request)

    def account(self, request: Request) -> str:
        """Return the account that a request is charged to. Raises Unauthenticated."""
        return account_of(self._authenticate(request).user)

    def _authenticate(self, request: Request) -> Identity:
        return authenticate(request, self._deps.verifier, self._deps.is_master, self._deps.trust)

    def _is_anonymous(self, request: Request) -> bool:
        return self.account(request) == ANONYMOUS

    def _reject_if_replaced(self, request: Request) -> None:
        """Direct the client to another master if this master's state is obsolete.

        This runs before authentication, because the obsolete state lacks accounts that were created later.
        """
        reason = self._deps.replaced_fn()
        if not reason or request.path in _PROCESS_PATHS:
            return
        with contextlib.suppress(Unauthenticated):
            if not self._is_anonymous(request):
                raise MasterReplaced(reason)
        raise MasterReplaced("this master was replaced: use another master")

    def _dispatch(
        self, request: Request, target: ResourceTarget | None, is_aggregated: bool
    ) -> Coroutine[Any, Any, AnyResponse]:
        if is_aggregated:
            return self._handle_aggregated(request)
        if target is None:
            return self._handle_path(request)
        return self._handle_resource(request, target, request.identity)

    def _route_name(self, request: Request) -> str:
        """Return the request's key in ``deps.routes``, or "" if it is for another path."""
        if not request.path.startswith(OWN_API):
            return ""
        name = request.path.removeprefix(OWN_API).partition("/")[0]
        return name if name in self._deps.routes else ""

    async def _handle_path(self, request: Request) -> AnyResponse:
        if self._deps.dashboard_fn is not None and is_dashboard_path(request.path):
            return await self._deps.dashboard_fn(request)
        if not (name := self._route_name(request)):
            return await self._paths.answer(request, request.identity)
        stream, inner = partial(self._as_stream, request), partial(self.handle, inner=True)
        return await self._deps.routes[name](self._deps, Call(request, stream, self._deps.store.view, inner))

    # -- resources ------------------------------------------------------------------------------------

    async def _parse_target(self, path: str) -> ResourceTarget | None:
        """Parse the path. For an unknown custom kind, retry after a read barrier."""
        find_kind = partial(self._catalog.find, self._deps.store.view())
        try:
            return resource_target(path, find_kind)
        except NotFound:
            if not is_custom_path(path):
                raise
        await self._deps.store.read_barrier()
        return resource_target(path, partial(self._catalog.find, self._deps.store.view()))

    async def _handle_resource(self, request: Request, target: ResourceTarget, identity: Identity) -> AnyResponse:
        verb = request_verb(request, target)
        authorization.check(identity, _attributes(target, verb, request), self._deps.store.view())
        if target.kind.group == METRICS:
            return await computed.metrics(self._deps, target, request)
        if target.kind.kind == "ComponentStatus":
            return computed.components(self._deps, target, request)
        if target.kind.kind == "Binding":
            return await self._subresources.bind(target, request)
        if not target.kind.stored:
            tables.check_no_table_required(request)
        if target.kind.kind == "TokenReview":
            return await self._tokens.review(target, request)
        if not target.kind.stored:
            return await reviews.review(self._deps, target, request)
        if is_stream(request, target):
            return await self._handle_stream(request, target, identity, verb)
        metadata_form = None if verb in _COLLECTION_VERBS else requested_metadata(request)
        if verb not in _READS and target.kind.conversion is not None:
            target = local_conversion.stored_target(target)
            response = local_conversion.translate_response(target, await self._dispatch_verb(request, target, verb))
        else:
            response = await self._dispatch_verb(request, target, verb)
        if metadata_form is not None and isinstance(response, Response):
            return metadata_form.response(response)
        return response

    async def _handle_stream(
        self, request: Request, target: ResourceTarget, identity: Identity, verb: str
    ) -> AnyResponse:
        self._stream_limiter.check(identity)
        if target.subresource in (*_CONNECTING, PROXY):
            request = await admit_connection(self._deps, target, request)
        return self._as_stream(
            request, await self._dispatch_verb(request, target, verb), _attributes(target, verb, request)
        )

    async def _handle_aggregated(self, request: Request) -> AnyResponse:
        return self._as_stream(request, await self._aggregator.answer(request), aggregated.attributes(request))

    def _as_stream(self, request: Request, response: AnyResponse, needed: Attributes | None) -> AnyResponse:
        """Count the response's stream while it is open, and close it if the client loses permission."""
        if isinstance(response, RelayedResponse) and is_from_browser(request):
            response = with_headers(response, (_SANDBOX,))
        return self._reauthorizer.close_when_denied(
            self._stream_limiter.count_while_open(request.identity, response),
            partial(self._reauthorize, request, needed, self._deps.clock.now()),
        )

    def _reauthorize(self, request: Request, needed: Attributes | None, since: dt.datetime) -> None:
        """Raise unless the client that opened a stream at ``since`` would still be allowed to open it.

        A token that has expired since then is still accepted.
        """
        self._reject_if_replaced(request)
        deps, view = self._deps, self._deps.store.view()
        identity = authenticate(request, lambda token: deps.verifier(token, since), deps.is_master, deps.trust)
        identity = impersonate(identity, request.headers, view)
        if needed is not None:
            authorization.check(identity, needed, view)

    async def _dispatch_verb(self, request: Request, target: ResourceTarget, verb: str) -> AnyResponse:
        match target.subresource, verb:
            case "", "list":
                return await lists.list_collection(self._deps, target, request)
            case "", "watch":
                return self._watches.answer(target, request)
            case "", "create":
                return await self._objects.create(target, request)
            case "", "deletecollection":
                return await self._objects.delete_collection(target, request)
            case "", "delete":
                return await self._objects.delete(target, request)
            case "scale", "get":
                return await self._subresources.get_scale(target)
            case "scale", _:
                return await self._subresources.change_scale(target, request)
            case "binding", _:
                return await self._subresources.bind(target, request)
            case "eviction", _:
                return await self._subresources.evict(target, request)
            case "token", _:
                return await self._tokens.request(target, request)
            case "approval", "update" | "patch":
                return await certificates.decide(self._deps, target, request)
            case "log", _:
                return await logs(self._deps, target, request)
            case "exec", _:
                return await execute(self._deps, target, request)
            case "attach", _:
                return await attach(self._deps, target, request)
            case "portforward", _:
                return await forward(self._deps, target, request)
            case "proxy", _:
                return await self._proxy.answer(target, request)
            case (("" | "status" | "approval" | "ephemeralcontainers" | "resize"), "get"):
                return await self._objects.get(target, request)
            case (("" | "status" | "finalize" | "ephemeralcontainers" | "resize"), "update"):
                return await self._objects.update(target, request)
            case (("" | "status" | "ephemeralcontainers" | "resize"), "patch"):
                return await self._objects.patch(target, request)
        raise NotFound(NO_SUCH_RESOURCE)

    # -- audit ----------------------------------------------------------------------------------------

    async def _with_audit_record(
        self, audit: AuditRecorder, request: Request, target: ResourceTarget | None, response: AnyResponse
    ) -> AnyResponse:
        """Record the request in the audit log, and add the entry's id to the response."""
        authenticated_user = request.identity.user
        if not authenticated_user or "impersonate-user" in request.headers:
            try:
                authenticated_user = self._authenticate(request).user
            except Unauthenticated:
                return response
        if authenticated_user == ANONYMOUS:  # anonymous clients could otherwise push other entries out of the log
            return response
        deps, id_ = self._deps, self._deps.names.uid()
        now, revision = deps.clock.now(), deps.store.revision
        dry_run = await is_dry_run(request if may_parse_body(request, target, response) else _without_body(request))
        audit.record(
            audit_entry(
                request,
                target,
                response,
                authenticated_user=authenticated_user,
                time=now,
                id=id_,
                revision=revision,
                dry_run=dry_run,
            )
        )
        return with_headers(response, ((_AUDIT_ID_HEADER, id_),))

    # -- unexpected errors ----------------------------------------------------------------------------

    def _guarded(self, request: Request, response: AnyResponse) -> AnyResponse:
        """Wrap a stream, which runs after ``handle`` returns, so that its unexpected errors are handled too."""
        if isinstance(response, Response):
            return response
        return msgspec.structs.replace(response, run=self._guard(request, response.run))

    def _guard(self, request: Request, run: Callable[[Any], Awaitable[None]]) -> Callable[[Any], Awaitable[None]]:
        async def guarded(client: Any) -> None:
            try:
                await run(client)
            except (Orchestr8Error, ClientGone):
                raise
            except Exception as error:
                raise self._internal_error(request, error) from error

        return guarded

    def _internal_error(self, request: Request, error: Exception) -> Orchestr8Error:
        self._paths.metrics.requests.internal_errors += 1
        get_logger().error("unexpected error", method=request.method, path=request.path, exc_info=error)
        return Orchestr8Error("an internal error occurred; see the master's log for details")


_CONNECTING = ("attach", "exec", "portforward")  # a WebSocket starts as a GET, but can modify state
# Without this header, a page served by a pod would share the API's origin and could use the browser's certificate.
_SANDBOX = ("content-security-policy", "sandbox allow-scripts allow-forms allow-downloads")
_OUR_CLIENT = "orchestr8/"
_AUDIT_ID_HEADER = "audit-id"
_MASTERS_HEADER = "orchestr8-masters"  # a changed value makes our CLI refresh its list of masters


def _without_body(request: Request) -> Request:
    return msgspec.structs.replace(request, body=b"")


def _attributes(target: ResourceTarget, verb: str, request: Request) -> Attributes:
    """Return the request's authorization attributes.

    A list that selects a single name counts as a request for that object, and a Namespace counts as being in itself, so
    that rules can grant access to them.
    """
    name, node = target.name, ""
    if verb in ("list", "watch") and request.query.text("fieldSelector"):
        selected = parse_selection(target, request.query)
        name, node = selected.required_value("metadata.name"), selected.required_value("spec.nodeName")
    return Attributes(
        verb="create" if target.subresource in _CONNECTING else verb,
        group=target.kind.group,
        resource=target.kind.plural,
        subresource=target.subresource,
        namespace=target.name if target.kind.kind == "Namespace" else target.namespace,
        name=name,
        node_selected=node,
    )
