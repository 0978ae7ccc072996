"""What a master currently trusts: its certificate authorities and its revocations.

All code that signs or verifies reads this on every use. master/trust/keeper.py updates it.
"""

from __future__ import annotations

import datetime as dt

import trio

from orchestr8.errors import Unauthenticated
from orchestr8.pki import revocations
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.revocations import Revocations
from orchestr8.rpc.service import PeerCertificate

_CACHE_SIZE = 2_048
_SHORT_LIFE_SECONDS = 3 * 3_600  # shorter-lived certificates are issued for one command and are not in any kubeconfig


class Trust:
    """Additional checks for certificates that TLS has verified.

    ``seen`` has the last accepted certificate for each name and CA.
    """

    def __init__(self, authorities: Authorities, revoked: Revocations | None = None) -> None:
        self.authorities = authorities
        self.revoked: Revocations = revoked or {}
        self.seen: dict[tuple[str, str], PeerCertificate] = {}
        self._accepted: set[PeerCertificate] = set()
        self._changed = trio.Event()

    def use(self, authorities: Authorities, revoked: Revocations) -> None:
        self.authorities, self.revoked = authorities, revoked
        self._accepted.clear()
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self) -> None:
        await self._changed.wait()

    def check(self, certificate: PeerCertificate) -> None:
        """Raise Unauthenticated if the certificate is revoked or its CA has been retired.

        TLS cannot check this, because a connection or a resumed session may predate the revocation or rotation.
        """
        if certificate in self._accepted:
            return
        name = certificate.common_name
        if self.is_revoked(certificate):
            raise Unauthenticated(f"this certificate of {name} was revoked")
        if certificate.issuer in self.authorities.retired_names:
            raise Unauthenticated(f"this certificate of {name} is from a CA that the cluster has replaced")
        if len(self._accepted) >= _CACHE_SIZE:
            self._accepted.clear()
        self._accepted.add(certificate)
        if certificate.not_after - certificate.not_before < _SHORT_LIFE_SECONDS:
            return
        self.seen.pop((name, certificate.issuer), None)
        self.seen[name, certificate.issuer] = certificate
        if len(self.seen) > _CACHE_SIZE:
            del self.seen[next(iter(self.seen))]

    def is_revoked(self, certificate: PeerCertificate) -> bool:
        return revocations.is_revoked(self.revoked, certificate)

    def issue_time(self, name: str, now: dt.datetime) -> dt.datetime:
        return revocations.issue_time(self.revoked, name, now)
