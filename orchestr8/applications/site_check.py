"""Decide whether a host name is served yet, for the command line and for the leader. Pure.

A report is an IngressHostReport (master/ingress/host_route.py) as JSON.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from orchestr8.applications.objects import Document
from orchestr8.errors import Conflict, Forbidden

ENABLE_INGRESS: Document = {"spec": {"ingress": {"enabled": True}}}
INGRESS_ENABLED = "Enabled Ingress: the nodes now accept HTTP and HTTPS requests."
CERTIFICATE_FAILED = "CertificateFailed"
RESPONSE_SECONDS = 15.0
# On a busy node, an application's first response can take this long. Repeating the request would only add to its load.
SLOW_RESPONSE_SECONDS = 45.0

# The result of a request to a proxy is an HTTP status, or one of these.
REFUSES = "does not accept HTTPS connections"
UNREACHABLE = "is unreachable"
OLD_CERTIFICATE = "has not loaded the certificate yet"
NO_RESPONSE = "gets no response from the application"
NO_HANDSHAKE = "does not complete the TLS handshake"
CLOSED = "closes the connection without a response"
CERTIFICATE_PROBLEMS = (
    (NO_CERTIFICATE := "has no usable certificate"),
    (WRONG_CERTIFICATE := "has a certificate for another host name"),
    (EXPIRED_CERTIFICATE := "has a certificate that has expired or is not valid yet"),
)
NEEDS_CLIENT_CERTIFICATE = 401
ProxyResult = int | str

_PERSISTENT_SECONDS = 30.0  # enough for a proxy to reload, and for a node to update its Service rules
_PROXY_ERRORS = (502, 503, 504)
_ADDRESSES_SHOWN = 3


class SiteObstacle(NamedTuple):
    """A reason why the host is not served yet. The wait fails once it has lasted for ``patience_seconds``.

    With ``is_slow``, the next request gets SLOW_RESPONSE_SECONDS.
    """

    text: str
    hint: str = ""
    patience_seconds: float = math.inf
    is_slow: bool = False


def check_host_is_free(report: Document, host: str, ingress: str, guards: Collection[str] = ()) -> None:
    """``guards`` are the Ingresses that restrict paths of the site under its present name, and must do so here too."""
    if report["taken"]:
        raise Conflict(f"{host} belongs to another namespace or to a Gateway: choose another host name")
    if (others := report["problems"].keys() - set(guards)) and ingress not in report["problems"]:
        raise Conflict(f"Ingress {min(others)} already serves {host}: choose another host name")
    if missing := set(guards) - {ingress} - report["problems"].keys():
        raise Conflict(
            f"{host} would serve the paths that Ingress {min(missing)} restricts without that restriction: "
            f"first add a rule for {host} to that Ingress"
        )


def ingress_is_disabled() -> Forbidden:
    return Forbidden(
        "Ingress is disabled, and you do not have permission to enable it: ask an administrator to turn it on in "
        "the dashboard's Settings, or to run "
        """`orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"enabled":true}}}'`"""
    )


def acceptance_obstacle(report: Document, ingress: str) -> SiteObstacle | None:
    if report["taken"] or ingress not in report["problems"]:
        return SiteObstacle("the built-in proxy has not accepted the Ingress", "", _PERSISTENT_SECONDS)
    return None


def proxy_obstacle(causes: Iterable[tuple[str, str]]) -> SiteObstacle:
    """Explain why no proxy is ready, given the name and the problem of each proxy pod that has one."""
    for pod, cause in causes:
        hint = f"check that ports 80 and 443 are free: orchestr8 logs -n kube-system {quote(pod)}"
        return SiteObstacle(f"no proxy is ready yet: {cause}", hint, 2 * _PERSISTENT_SECONDS)
    return SiteObstacle("no proxy is ready yet", "orchestr8 status", 4 * _PERSISTENT_SECONDS)


def certificate_failures(events: Iterable[Document], host: str) -> list[Document]:
    """Return the host's events among those with the reason CERTIFICATE_FAILED, oldest first."""
    own = (each for each in events if host in each["message"].partition(": ")[0].split(", "))
    return sorted(own, key=lambda each: each.get("lastTimestamp") or "")


def certificate_obstacle(
    report: Document, host: str, ingress: str, failures: Sequence[Document], old_failures: Sequence[Document]
) -> SiteObstacle:
    """Explain why there is no certificate. ``old_failures`` predate the change, so a retry may still succeed."""
    if failures:
        hint = f"point {host} at {some_addresses(report)} and open port 80; the order is retried by itself"
        if report["dns01"]:
            hint = "orchestr8 certificate dns check"
        patience_seconds = _PERSISTENT_SECONDS if failures == old_failures else 0
        text = f"no certificate for {failures[-1]['message']}"
        return SiteObstacle(text, hint if report["acme"] else "", patience_seconds)
    text = "; ".join(each for each in report["problems"][ingress] if not each.endswith("does not exist"))
    return SiteObstacle(text, "", _PERSISTENT_SECONDS) if text else SiteObstacle("there is no certificate yet")


def response_obstacle(report: Document, ingress: str, results: Mapping[str, ProxyResult]) -> SiteObstacle | None:
    """Return the first proxy that does not reach the application. ``results`` is keyed by the proxy's address."""
    for address, result in results.items():
        if result == REFUSES:
            hint = "stop any other program on that node's ports 80 and 443. For details: orchestr8 status"
            return SiteObstacle(f"the proxy on {address} {result}", hint, _PERSISTENT_SECONDS)
        if problem := proxy_problem(address, result):
            text = "; ".join(report["problems"][ingress]) or problem
            return SiteObstacle(text, "", _PERSISTENT_SECONDS, is_slow=result == NO_RESPONSE)
    return None


def proxy_problem(address: str, result: ProxyResult) -> str:
    if result in _PROXY_ERRORS:
        return f"the proxy on {address} responds with {result}: check that the port speaks plain HTTP"
    return "" if isinstance(result, int) or result == UNREACHABLE else f"the proxy on {address} {result}"


def is_answer(result: ProxyResult | None) -> bool:
    return isinstance(result, int) and result < 500


def is_server_error(result: ProxyResult | None) -> bool:
    return isinstance(result, int) and result >= 500


def server_error(report: Document, results: Mapping[str, ProxyResult]) -> str:
    """Describe a server error of the application itself, or return ""."""
    errors = (each for each in results.values() if is_server_error(each))
    return next((f"{report['url']}/ responds with {status}" for status in errors), "")


def some_addresses(report: Document) -> str:
    return " or ".join(report["addresses"][:_ADDRESSES_SHOWN])
