"""Decides whether to trust a server before the user logs in to it."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from orchestr8.cli.output.failures import DENIED, Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport import sso_api
from orchestr8.client import access
from orchestr8.client.access import Access
from orchestr8.errors import ConfigError, Unauthenticated
from orchestr8.pki import ca

_WHERE = "an administrator can print it with `orchestr8 auth oidc show`"


def fingerprint_of(certificate_pem: bytes) -> str:
    return f"sha256:{ca.spki_sha256(certificate_pem)}"


def establish_trust(server: str, fingerprint: str | None, kubeconfigs: Sequence[Path]) -> Access:
    """Return verified, anonymous access to a server that offers single sign-on. Raises Failure and API errors."""
    known = _known_cas(server, kubeconfigs)
    for ca_pem in () if fingerprint else (*known, None):  # None selects the system's CAs, for a reverse proxy
        with suppress(Unauthenticated, ConfigError):
            return _verify(server, ca_pem)
    offered = _offered_cas(server)
    fingerprint = fingerprint or _confirm_fingerprint(server, next(iter(offered)), has_changed=bool(known))
    if fingerprint not in offered:
        raise Failure(f"the CA of {server} does not match --ca-fingerprint", f"check the fingerprint: {_WHERE}", DENIED)
    try:
        return _verify(server, offered[fingerprint])
    except Unauthenticated as error:
        reason = getattr(error.__cause__, "verify_message", error.message)
        raise Failure(
            f"cannot verify the certificate of {server} with the cluster's CA: {reason}",
            "use a master's address, or a name that was added with `orchestr8 cluster set-address`",
            DENIED,
        ) from error


def _verify(server: str, ca_pem: bytes | None) -> Access:
    """Connect with a trusted CA. During a CA rotation, the verified response adds the cluster's other CA."""
    status = sso_api.fetch_status(Access((server,), ca_pem=ca_pem))
    if not status.enabled:
        raise Failure(
            f"single sign-on is not configured on {server}",
            "an administrator can configure it with `orchestr8 auth oidc set`",
        )
    bundle = status.certificate_authority.encode()
    is_cluster_ca = not set(ca.split_bundle(bundle)).isdisjoint(ca.split_bundle(ca_pem or b""))
    return Access((server,), ca_pem=bundle if is_cluster_ca else ca_pem)


def _offered_cas(server: str) -> dict[str, bytes]:
    """Return the CAs that an unverified server claims to have, by fingerprint."""
    try:
        status = sso_api.fetch_status(Access((server,), verify=False))
    except Unauthenticated as error:  # a release without the dashboard
        raise sso_api.unsupported_server(server) from error
    if not (certificates := ca.split_bundle(status.certificate_authority.encode())):
        raise sso_api.unsupported_server(server)
    return {fingerprint_of(each): each for each in certificates}


def _known_cas(server: str, kubeconfigs: Sequence[Path]) -> set[bytes]:
    known = set()
    files = [path for path in kubeconfigs if path.is_file() and path.read_bytes().strip()]
    for name in access.context_names(files):
        with suppress(ConfigError):
            context = access.load(files, name)
            if server in context.servers and context.ca_pem:
                known.add(context.ca_pem)
    return known


def _confirm_fingerprint(server: str, fingerprint: str, *, has_changed: bool) -> str:
    problem = f"the CA of {server} " + ("differs from the one in your kubeconfig" if has_changed else "is not known")
    if has_changed or not sys.stdin.isatty():
        raise Failure(problem, f"pass its fingerprint with --ca-fingerprint: {_WHERE}", DENIED)
    echo(f"The CA of {server} is not known. Its fingerprint is:\n{fingerprint}", err=True)
    confirm("Is this the fingerprint that your administrator gave you?", err=True)
    return fingerprint
