"""Support for the routes under /orchestr8/v1, which run with exactly the caller's permissions.

Routes that expose data about objects, such as their logs or history, are open to every authenticated user, because a
path rule cannot be limited to a namespace. Each route must therefore check the normal permissions on the objects that
it returns. The others are wrapped in AdminRoute (deps.py).

A route cannot read the body before a permission check has passed, and it runs in the fair queues with the allowance
defined here, like any other request.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.errors import Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.fairness.budget import Allowance
from orchestr8.master.apiserver.formats.json_size import check_json_size
from orchestr8.master.apiserver.messages import JSON, AnyResponse, Handler, Query, Request, too_large
from orchestr8.store.view import View

OWN_API = "/orchestr8/v1/"
_BODY_HEADERS = ("accept", "accept-encoding", "content-encoding", "content-length", "if-none-match")
_DEFAULT_ALLOWANCE = Allowance(cpu_seconds=limits.ROUTE_CPU_SECONDS, body_bytes=limits.ROUTE_BODY_BYTES)
_ALLOWANCES = {
    "": Allowance(),
    "builds": Allowance(),  # an upload has the same parts as that of an administrator
    # They have the files of a Compose project, and make a dry run of each object.
    "app-forms": Allowance(cpu_seconds=limits.HTTP_REQUEST_SECONDS, body_bytes=limits.HTTP_BODY_BYTES),
    "deploy-plan": Allowance(cpu_seconds=limits.HTTP_REQUEST_SECONDS, body_bytes=limits.HTTP_BODY_BYTES),
    "edit": _DEFAULT_ALLOWANCE._replace(body_bytes=limits.HTTP_BODY_BYTES),
    # A revert must reach its own deadline first, so that it can list the remaining steps.
    "history": _DEFAULT_ALLOWANCE._replace(cpu_seconds=limits.HTTP_REQUEST_SECONDS),
    "whatif": Allowance(memory_bytes=limits.WHATIF_MEMORY_BYTES),
}


def allowance_of(route: str) -> Allowance:
    """Return the allowance of the route with this name. "" stands for the Kubernetes API and the admin routes."""
    return _ALLOWANCES.get(route, _DEFAULT_ALLOWANCE)


def path_attributes(request: Request) -> Attributes:
    return Attributes(verb="get" if request.method in ("GET", "HEAD") else request.method.lower(), path=request.path)


class _WithheldBody:
    """A body that is released only after authorization, and only if it is within the route's limits."""

    def __init__(self, route: str, body: bytes) -> None:
        self.is_authorized = False
        self._route = route
        self._body = body

    def __call__(self) -> bytes:
        if not self.is_authorized:
            raise RuntimeError(f"the route {self._route} must call require() before it reads the body")
        if len(self._body) > (limit := allowance_of(self._route).body_bytes):
            raise too_large(f"the body exceeds the limit of {limit // limits.KIB} KiB for {OWN_API}{self._route}")
        check_json_size(self._body)
        return self._body


class Call:
    """One request to such a route. ``rest`` holds the path segments after the route's name.

    ``stream(response, needed)`` counts a stream while it is open, and closes it if the caller's credentials are revoked
    or the caller loses the permission ``needed``.
    """

    def __init__(
        self,
        request: Request,
        stream: Callable[[AnyResponse, Attributes | None], AnyResponse],
        view: Callable[[], View],
        handle: Handler,
    ) -> None:
        route, *self.rest = request.path.removeprefix(OWN_API).rstrip("/").split("/")
        self._body = _WithheldBody(route, request.body)
        self.request = msgspec.structs.replace(request, body=b"", withheld_body=self._body)
        self.stream = stream
        self._view = view
        self._handle = handle
        self._whole_request = request

    @property
    def identity(self) -> Identity:
        return self.request.identity

    def may(self, attributes: Attributes) -> bool:
        return authorization.is_allowed(self.identity, attributes, self._view())

    def require(self, attributes: Attributes, explanation: str = "") -> None:
        """Raise Forbidden unless the caller has this permission."""
        authorization.check(self.identity, attributes, self._view(), explanation)
        self._body.is_authorized = True

    def require_path(self) -> None:
        """Raise Forbidden unless a rule allows the request's path. The route may then read a body of any size."""
        authorization.check(self.identity, path_attributes(self.request), self._view())
        self.request, self.rest = self._whole_request, list(filter(None, self.rest))

    def require_any(self, *verbs: str) -> None:
        """Raise Forbidden unless the caller may use one of the verbs on some object.

        This is for routes whose body names the objects. They must still check the permissions on those objects.
        """
        if not authorization.has_any_permission(self.identity, verbs, self._view()):
            raise Forbidden(
                f'User "{self.identity.user}" cannot {" or ".join(verbs)} any resource: ask an administrator for a role'
            )
        self._body.is_authorized = True

    async def api(
        self,
        method: str,
        path: str,
        query: str = "",
        body: bytes = b"",
        content_type: str = JSON,
        *,
        acting: str = "",
        subprotocol: str = "",
    ) -> AnyResponse:
        """Send a normal API request with the caller's credentials. Errors are returned as responses, not raised.

        ``acting`` is a key for ``Identity.extra``, from which admission reads the request's purpose. With a
        ``subprotocol``, the request asks for a WebSocket, which the caller runs with a socket of its own.
        """
        headers = {name: value for name, value in self.request.headers.items() if name not in _BODY_HEADERS}
        headers |= {"content-type": content_type, "sec-websocket-protocol": subprotocol}
        return await self._handle(
            msgspec.structs.replace(
                self.request,
                method=method,
                path=path,
                query=Query.parse(query),
                headers=headers,
                body=body,
                withheld_body=None,
                upgrade=bool(subprotocol),
                spdy=False,
                identity_extra={acting: ()} if acting else {},
            )
        )
