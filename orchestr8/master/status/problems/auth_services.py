"""Report the Ingresses whose auth service has recently failed, according to the proxies' logs. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterable, Iterator
from shlex import quote
from typing import NamedTuple

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.classic.auth_annotations import auth_url_text
from orchestr8.problems import Problem
from orchestr8.store.view import View

_RECENT_SECONDS = 60
_LOG_LINE = re.compile(rb"(?m)^auth service of ingress ([\w.-]+)/([\w.-]+) failed at (\d{1,10}) with status (\d{3})$")
_CLIENT_ERRORS = (414, 429, 431)  # any visitor can cause these
_CAUSES = {502: "sent an invalid response", 503: "was unreachable or unavailable", 504: "did not respond in time"}


class AuthFailure(NamedTuple):
    """A subrequest whose response neither allowed nor denied access."""

    at_seconds: int
    namespace: str
    ingress: str
    status: int
    node: str


def logged_failures(log: bytes, node: str) -> list[AuthFailure]:
    return [
        AuthFailure(int(seconds), namespace.decode(), name.decode(), int(status), node)
        for namespace, name, seconds, status in _LOG_LINE.findall(log)
        if int(status) not in _CLIENT_ERRORS
    ]


def failing_auth_services(view: View, failures: Iterable[AuthFailure], now: dt.datetime) -> Iterator[Problem]:
    recent = sorted(each for each in failures if now.timestamp() - each.at_seconds < _RECENT_SECONDS)
    for (namespace, name), latest in sorted({(each.namespace, each.ingress): each for each in recent}.items()):
        if (ingress := view.get(Ingress, namespace, name)) is not None and auth_url_text(ingress):
            cause = _CAUSES.get(latest.status, f"responded with {latest.status} instead of 2xx, 401 or 403")
            yield Problem(
                reason="AuthServiceFailing",
                cause=f"the auth service {cause}, so requests to node {latest.node} got a 503 response in the last "
                "minute",
                hurts=f"ingress {namespace}/{name}",
                remedy=f"orchestr8 describe ingress {quote(name)} -n {namespace}  # check auth-url and the auth "
                "service's log",
            )
