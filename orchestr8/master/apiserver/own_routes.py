"""Support for routes under /orchestr8/v1 that run with exactly the caller's permissions.

Routes that expose data about objects, such as their logs or history, are open to every authenticated user, because a
path rule cannot be limited to a namespace. Each route must therefore check the normal permissions on the objects that
it returns.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.messages import JSON, AnyResponse, Handler, Query, Request
from orchestr8.store.view import View

OWN_API = "/orchestr8/v1/"
_BODY_HEADERS = ("accept", "accept-encoding", "content-encoding", "content-length", "if-none-match")


@dataclass(frozen=True, slots=True)
class Call:
    """One request to such a route. ``rest`` holds the path segments after the route's name.

    ``stream(response, needed)`` counts a stream while it is open, and closes it if the caller's credentials are revoked
    or the caller loses the permission ``needed``.
    """

    request: Request
    rest: list[str]
    stream: Callable[[AnyResponse, Attributes | None], AnyResponse]
    _view: Callable[[], View]
    _handle: Handler

    @property
    def identity(self) -> Identity:
        return self.request.identity

    def may(self, attributes: Attributes) -> bool:
        return authorization.is_allowed(self.identity, attributes, self._view())

    def require(self, attributes: Attributes) -> None:
        """Raise Forbidden unless the caller has this permission."""
        authorization.check(self.identity, attributes, self._view())

    async def api(
        self, method: str, path: str, query: str = "", body: bytes = b"", content_type: str = JSON
    ) -> AnyResponse:
        """Send a normal API request with the caller's credentials. Errors are returned as responses, not raised."""
        headers = {name: value for name, value in self.request.headers.items() if name not in _BODY_HEADERS}
        headers["content-type"] = content_type
        return await self._handle(
            msgspec.structs.replace(
                self.request,
                method=method,
                path=path,
                query=Query.parse(query),
                headers=headers,
                body=body,
                upgrade=False,
                spdy=False,
            )
        )
