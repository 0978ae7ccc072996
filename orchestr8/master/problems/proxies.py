"""Find what goes wrong at the ingress proxies while they stay ready: a refused configuration, old certificates. Pure.

Caddy goes on with the old configuration if it cannot use the new one, and only its log tells. Its logger ``watcher``
writes a line for each new file, and an error behind it if that is refused.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import CorruptState
from orchestr8.master import settings
from orchestr8.master.controllers.ingress import routing
from orchestr8.pki.ca import certificate_from_pem
from orchestr8.problems import FAILURE, Problem
from orchestr8.store.view import View

_ENDS_SOON = dt.timedelta(days=14)
_ENDS_SOON_SHARE = 0.2  # of a short life; ACME renews when a third is left


class WatcherLine(msgspec.Struct, frozen=True):
    """Holds a line of Caddy's log. ``ts``: seconds since the epoch."""

    logger: str
    level: str
    ts: float
    msg: str = ""
    error: str = ""

    @property
    def port_is_taken(self) -> bool:
        """Tell of a refusal that lasts as long as the proxy: its other port may go on serving what was refused."""
        return self.level == "error" and "address already in use" in (self.error or self.msg)


def last_watcher_line(log: bytes) -> WatcherLine | None:
    for text in reversed(log.splitlines()):
        if b'"watcher"' in text:
            with contextlib.suppress(msgspec.DecodeError):  # it was cut, or is not Caddy's own
                line = msgspec.json.decode(text, type=WatcherLine)
                if line.logger == "watcher":
                    return line
    return None


def refused_configuration(proxy: Pod, line: WatcherLine | None) -> Problem | None:
    if line is None or line.level != "error":
        return None
    node, namespace, name = proxy.spec.node_name or "", proxy.metadata.namespace, proxy.metadata.name
    why = line.error or line.msg
    anew = f"orchestr8 delete pod {name} -n {namespace}"
    return Problem(
        reason="ProxyRefusedConfiguration",
        cause=f"its ingress proxy has refused the new configuration and serves the old one: {why}",
        hurts=f"node {node}",
        remedy=f"ss -ltnp  # stop what has the port, then: {anew}"
        if line.port_is_taken
        else f"orchestr8 logs {name} -n {namespace}  # correct or remove the Ingress that it names",
        severity=FAILURE,
        hosts=(node,) if line.port_is_taken else (),
        since=dt.datetime.fromtimestamp(line.ts, dt.UTC) if 0 < line.ts < 2**32 else None,
        lasting=True,
    )


def ending_certificates(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the certificates of Ingresses that have ended or soon will."""
    if not settings.cluster_settings(view).spec.ingress.enabled:
        return
    for served in routing.ingress_routes(view).certificates:
        try:
            certificate = certificate_from_pem(served.chain.encode())
        except CorruptState:  # the proxies' check of the pair has passed it; status must not fail for it
            continue
        begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if ends - now < min(_ENDS_SOON, (ends - begins) * _ENDS_SOON_SHARE):
            namespace, _, name = served.secret.partition("/")
            anew = f"orchestr8 create secret tls {name} -n {namespace} --cert=FILE --key=FILE --dry-run=client -o yaml"
            yield Problem(
                reason="IngressCertificateEnds",
                cause=f"its certificate for Ingresses {'has ended' if ends < now else 'ends'} on {ends:%Y-%m-%d}",
                hurts=f"secret {served.secret}",
                remedy=f"{anew} | orchestr8 apply -f -  # with ACME: orchestr8 events -n {namespace}",
                since=ends if ends < now else None,
                lasting=True,
            )
