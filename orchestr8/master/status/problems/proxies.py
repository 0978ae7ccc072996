"""Detect ingress problems: unserved Ingresses, rejected proxy configurations and expiring certificates. Pure.

A proxy that cannot use a new configuration keeps the old one and reports this only in its log. HAProxy's supervisor
logs one line per configuration version.
"""

from __future__ import annotations

import datetime as dt
import re
from collections import Counter
from collections.abc import Iterator
from shlex import quote

import msgspec

from orchestr8.api.network.ingress import OLD_CLASS, Ingress, IngressClass
from orchestr8.api.pods.pod import Pod
from orchestr8.master.ingress.classic import CLASS, CONTROLLER, controller, routing
from orchestr8.master.ingress.classic.summaries import full_name
from orchestr8.master.ingress.gateway import addresses
from orchestr8.master.ingress.gateway.hosts import survey
from orchestr8.master.ingress.proxy import pods, secret
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.node_absence import is_silent
from orchestr8.pki.ca import certificate_from_pem
from orchestr8.problems import CLUSTER, FAILURE, Problem
from orchestr8.store.view import View

_EXPIRY_WARNING = dt.timedelta(days=14)
_EXPIRY_WARNING_SHARE = 0.2  # of the lifetime, for short-lived certificates; ACME renews when a third is left
_REFUSAL_CHARS_MAX = 300
_SUPERVISOR_LINE = re.compile(rb"proxy: (?:serves \w+|refuses \w+ since (\d{1,10}): (.*))")
_NO_SIGNALS_LINE = re.compile(rb"proxy: cannot signal its processes since (\d{1,10})")
_ENABLE_PATCH = '{"spec":{"ingress":{"enabled":true}}}'
_KINDS = routing.KINDS


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """A proxy's verdict on a configuration. ``refusal`` is "" if the proxy accepted it.

    ``signals_denied`` means that the proxy serves the configuration, but cannot signal its old processes to stop.
    """

    refusal: str = ""
    since_seconds: float = 0.0
    signals_denied: bool = False


def last_verdict(log: bytes) -> Verdict | None:
    for text in reversed(log.splitlines()):
        if match := _NO_SIGNALS_LINE.fullmatch(text):
            return Verdict(signals_denied=True, since_seconds=int(match[1]))
        if match := _SUPERVISOR_LINE.fullmatch(text):
            return Verdict(refusal=(match[2] or b"").decode(errors="replace"), since_seconds=int(match[1] or 0))
    return None


def refused_configuration(proxy: Pod, verdict: Verdict | None) -> Problem | None:
    if verdict is None or not verdict.refusal:
        return None
    node = proxy.spec.node_name or ""
    pod = f"{quote(proxy.metadata.name)} -n {proxy.metadata.namespace}"
    is_taken = "address already in use" in verdict.refusal.lower()
    remedy = f"orchestr8 logs {pod}  # fix or remove the route named in the log"
    if is_taken:
        remedy = "ss -ltnp  # stop the process that is using the port"
    meanwhile = "is still serving the old one" if proxy.is_ready else "has no previous one"
    return Problem(
        reason="ProxyRefusedConfiguration",
        cause=f"the proxy rejected the new configuration and {meanwhile}: {verdict.refusal[:_REFUSAL_CHARS_MAX]}",
        hurts=f"node {node}",
        remedy=remedy,
        severity=FAILURE,
        hosts=(node,) if is_taken else (),
        since=_since(verdict),
        lasting=True,
    )


def denied_signals(proxy: Pod, verdict: Verdict | None) -> Problem | None:
    if verdict is None or not verdict.signals_denied:
        return None
    pod = f"{quote(proxy.metadata.name)} -n {proxy.metadata.namespace}"
    return Problem(
        reason="ProxyCannotSignal",
        cause="the proxy is not allowed to signal old HAProxy processes, so each route change closes "
        "connections that stay open for another 30 s",
        hurts=f"node {proxy.spec.node_name}",
        remedy=f"orchestr8 doctor --all  # fix the node's AppArmor profile, then: orchestr8 delete pod {pod}",
        since=_since(verdict),
        lasting=True,
    )


def _since(verdict: Verdict) -> dt.datetime | None:
    return dt.datetime.fromtimestamp(verdict.since_seconds, dt.UTC) if 0 < verdict.since_seconds < 2**32 else None


def nodes_without_haproxy(view: View, now: dt.datetime) -> Iterator[Problem]:
    chosen = (*controller.chosen_nodes(view), *addresses.chosen_nodes(view))
    for name in dict.fromkeys(node.metadata.name for node in chosen if not (pods.has_haproxy(node) or is_silent(node))):
        yield Problem(
            reason="HAProxyMissing",
            cause="HAProxy is not installed yet, so the node serves no Ingresses or Gateways",
            hurts=f"node {name}",
            remedy="orchestr8 install",
            hosts=(name,),
            lasting=True,
        )


def ingress_problems(view: View) -> list[Problem]:
    """Return a problem for each Ingress that is not fully served."""
    return view.derived(_KINDS, _unserved)


def _unserved(view: View) -> list[Problem]:
    problems = [] if _is_enabled(view) else _without_a_controller(view)
    served = list(filter(None, (controller.node_routes(view), addresses.pool_routes(view))))
    try:
        for routes in served:
            secret.check_size(secret.fitted(routes).data)
    except secret.TooLarge as error:
        remedy = "orchestr8 get ingresses -A  # use fewer certificates"
        problems += [Problem(reason="TooMuch", cause=error.message, hurts=CLUSTER, remedy=remedy, severity=FAILURE)]
    lost = Counter(each.namespace for routes in served for each in secret.left_out(routes))
    problems += [
        Problem(
            reason="TooMuch",
            cause=f"{count} of its hosts and certificates are not served: {secret.CONFIG_FULL_MESSAGE}",
            hurts=f"namespace {namespace}",
            remedy=f"orchestr8 events -n {namespace}",
            severity=FAILURE,
        )
        for namespace, count in sorted(lost.items())
    ]
    return problems + [
        Problem(
            reason="NotServed",
            cause="; ".join(texts),
            hurts=f"ingress {name}",
            remedy=f"orchestr8 describe ingress {quote(name.partition('/')[2])} -n {quote(name.partition('/')[0])}",
        )
        for name, texts in sorted(controller.problems(view).items() if _is_enabled(view) else ())
    ]


def _without_a_controller(view: View) -> list[Problem]:
    """Return the Ingresses that are waiting for ingress to be enabled.

    Any other ingress controller would have an IngressClass, and would not serve an Ingress that names ours.
    """
    # Our own class does not exist until ingress is first enabled.
    is_ours = {CLASS: True} | {
        each.metadata.name: each.spec.controller == CONTROLLER for each in view.list(IngressClass)
    }

    def is_waiting(ingress: Ingress) -> bool:
        if name := ingress.spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS):
            return is_ours.get(name, False)
        return all(is_ours.values()) and not (ingress.status.load_balancer and ingress.status.load_balancer.ingress)

    return [
        Problem(
            reason="IngressIsOff",
            cause="not served: ingress is disabled, and no other ingress controller serves it",
            hurts=f"ingress {full_name(each)}",
            remedy=f"orchestr8 patch clustersettings cluster --type merge -p '{_ENABLE_PATCH}'",
            lasting=True,
        )
        for each in view.list(Ingress)
        if is_waiting(each) and not each.metadata.deletion_timestamp
    ]


def _is_enabled(view: View) -> bool:
    return bool(cluster_settings.cluster_settings(view).spec.ingress.enabled)


def _validity_periods(view: View) -> list[tuple[str, dt.datetime, dt.datetime]]:
    served = {*(routing.ingress_routes(view).certificates if _is_enabled(view) else ()), *survey(view).certificates()}
    read = sorted({each.secret: certificate_from_pem(each.chain.encode()) for each in served}.items())
    return [(name, each.not_valid_before_utc, each.not_valid_after_utc) for name, each in read]


def expiring_certificates(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the Ingress and Gateway certificates that have expired or will expire soon."""
    for secret_name, not_before, not_after in view.derived(_KINDS, _validity_periods):
        if not_after - now < min(_EXPIRY_WARNING, (not_after - not_before) * _EXPIRY_WARNING_SHARE):
            namespace, _, name = secret_name.partition("/")
            recreate = (
                f"orchestr8 create secret tls {quote(name)} -n {namespace} --cert=FILE --key=FILE --dry-run=client -o "
                "yaml"
            )
            problem = Problem(
                reason="IngressCertificateEnds",
                cause=f"the Ingress certificate {'expired' if not_after < now else 'expires'} on {not_after:%Y-%m-%d}",
                hurts=f"secret {secret_name}",
                remedy=f"{recreate} | orchestr8 apply -f -  # with ACME: orchestr8 events -n {namespace}",
                since=not_after if not_after < now else None,
                lasting=True,
            )
            yield problem.as_outage() if not_after < now else problem
