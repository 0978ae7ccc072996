"""The response of the methods that sign a certificate. `join` needs it, and should not import every kind."""

from __future__ import annotations

import msgspec


class SignedCertificate(msgspec.Struct, frozen=True):
    certificate_pem: bytes
    ca_pem: bytes
