"""Accept the requests that an Ingress proxy forwards from the public host name (applications/public_host.py). Pure.

A node's address proves nothing, because pods share it. A proxy therefore sends a token with the client's address.
"""

from __future__ import annotations

import hmac

from msgspec.structs import replace

from orchestr8.applications.public_host import TOKEN_HEADER
from orchestr8.errors import Unauthenticated
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.public_host import proxy_token
from orchestr8.master.apiserver.messages import Request
from orchestr8.store.view import View

_CLIENT_HEADER = "x-forwarded-for"  # the proxy replaces it with the one address of its client
_POD_NAME = "authentication.kubernetes.io/pod-name"


def as_direct_request(request: Request, view: View) -> Request:
    """Return a request with the proxy's token as its client would have sent it. Raises Unauthenticated.

    Without the two headers, the checks for browsers apply, and a pod behind the API's proxy never sees the token.
    """
    expected = proxy_token(view)
    if not expected or not hmac.compare_digest(request.headers[TOKEN_HEADER].encode(), expected.encode()):
        raise Unauthenticated("the proxy's token is not current: try again in a moment")
    headers = {name: value for name, value in request.headers.items() if name not in (TOKEN_HEADER, _CLIENT_HEADER)}
    return replace(request, headers=headers, remote=request.headers.get(_CLIENT_HEADER, request.remote))


def check_public_identity(identity: Identity) -> None:
    """Refuse a pod's token. An application can leak it, and it must not work from the internet then."""
    if _POD_NAME in identity.extra:
        raise Unauthenticated("a pod's token does not work through the public host name")
