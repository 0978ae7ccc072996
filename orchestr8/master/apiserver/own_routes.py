"""Give a route below /orchestr8/v1 the rights of whoever calls it, and no others.

Routes that speak of objects, such as their logs or their history, are open to every authenticated user: a rule for a
path cannot say "only this namespace". So each of them asks here for the ordinary rights on the objects that it shows.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.messages import JSON, AnyResponse, Handler, Identity, Query, Request
from orchestr8.store.view import View

OWN_API = "/orchestr8/v1/"
_ABOUT_THE_BODY = ("accept", "accept-encoding", "content-encoding", "content-length", "if-none-match")


@dataclass(frozen=True, slots=True)
class Call:
    """Holds one request to such a route. ``rest`` is the path behind the route's name.

    ``stream(response, needed)`` counts a stream while it is open, and ends it when the caller's credentials are
    revoked or the right ``needed`` is lost.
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
        """Raise Forbidden unless the caller has this right."""
        authorization.check(self.identity, attributes, self._view())

    async def api(
        self, method: str, path: str, query: str = "", body: bytes = b"", content_type: str = JSON
    ) -> AnyResponse:
        """Send an ordinary request with the caller's credentials. An error comes back as its response."""
        headers = {name: value for name, value in self.request.headers.items() if name not in _ABOUT_THE_BODY}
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
