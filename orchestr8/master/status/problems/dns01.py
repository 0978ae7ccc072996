"""Detect problems with ACME DNS-01: bad credentials, failing orders, denied wildcards and leftover records. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from shlex import quote

from orchestr8.api.cluster.dns01_settings import allowed_solver, covering_solver
from orchestr8.api.core.configuration import Secret
from orchestr8.master.ingress.acme import certificate_orders
from orchestr8.master.ingress.acme.dns01.messages import DnsChallengeError
from orchestr8.master.ingress.acme.dns01.state import STATE_SECRET, read_credential, read_state
from orchestr8.master.ingress.classic import NAMESPACE
from orchestr8.master.ingress.gateway import hosts
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.problems import CLUSTER, Problem
from orchestr8.store.view import View

_KINDS = hosts.KINDS | {"ClusterSettings", "Secret"}
_CHECK = "orchestr8 certificate dns check"


def dns01_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    acme, state = cluster_settings(view).spec.ingress.acme, read_state(view)
    for pending in (each for each in state.pending if each.error):
        yield Problem(
            reason="ChallengeRecordNotRemoved",
            cause=f"an ACME challenge record may remain in DNS: {pending.records[0].name}: {pending.error}",
            hurts=CLUSTER,
            remedy=f"{_CHECK}  # or delete the record yourself, and then the Secret {NAMESPACE}/{STATE_SECRET}",
            since=pending.since,
        )
    if not acme.directory or not acme.dns01:
        return
    for solver in acme.dns01:
        try:
            read_credential(view, solver)
        except DnsChallengeError as error:
            yield Problem(
                reason="DNSCredentialInvalid",
                cause=f"certificates for {solver.domain} cannot be issued or renewed: {error.message}",
                hurts=CLUSTER,
                remedy=f"orchestr8 certificate dns set {quote(solver.domain)} --secret-file FILE",
                lasting=True,
            )
    for secret, message in state.failures.items():
        cause = f"the certificate order with a DNS challenge failed: {message}"
        yield Problem(reason="DNSChallengeFailed", cause=cause, hurts=f"secret {secret}", remedy=_CHECK)
    yield from view.derived(_KINDS, _denied_wildcards)


def _denied_wildcards(view: View) -> list[Problem]:
    solvers, problems = cluster_settings(view).spec.ingress.acme.dns01, []
    for order in certificate_orders.requested_orders(view, lambda namespace, host: True):
        denied = [each for each in order.hosts if "*" in each and not allowed_solver(solvers, order.namespace, each)]
        if not denied or (solver := covering_solver(solvers, denied[0])) is None:
            continue
        secret = view.get(Secret, order.namespace, order.secret)
        if secret is None or certificate_orders.issuer_of(secret) != "user":
            problems.append(
                Problem(
                    reason="WildcardNotAllowed",
                    cause=f"namespace {order.namespace} may not obtain a certificate for {denied[0]}",
                    hurts=f"secret {order.name}",
                    remedy=f"orchestr8 certificate dns set {quote(solver.domain)} --allow-namespace {order.namespace}",
                    lasting=True,
                )
            )
    return problems
