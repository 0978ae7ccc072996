"""Error messages that explain why a TLS connection failed and how to fix it. Imports no third-party library.

A certificate that is rejected because of its validity period usually indicates clock skew, so the message includes both
this host's time and the certificate's dates. To obtain those dates, the handshake is repeated with only the time check
disabled.
"""

from __future__ import annotations

import os
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from orchestr8.errors import CertificateRefused, Unavailable

_DATES = (9, 10)  # X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, which Python's ssl has no name for
# The alerts that OpenSSL sends when it rejects a certificate because of its validity period or its CA.
_ALERTS = ("ALERT_BAD_CERTIFICATE", "ALERT_CERTIFICATE_EXPIRED", "ALERT_UNKNOWN_CA")
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST")


def connect_failure(error: OSError) -> str:
    """Return the reason why connecting failed. If trio tried several addresses, use the first error."""
    cause = error.__cause__
    first = cause.exceptions[0] if isinstance(cause, ExceptionGroup) else cause
    number = error.errno or getattr(first, "errno", None)
    return os.strerror(number) if number else str(error)


def is_outside_validity(error: BaseException | None) -> bool:
    """Return whether this side rejected the peer's certificate as expired or not yet valid."""
    return isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in _DATES


@contextmanager
def ignoring_validity(context: ssl.SSLContext) -> Iterator[None]:
    """Skip the validity period check for connections created in the block. The block must not await."""
    before = context.verify_flags
    context.verify_flags = ssl.VerifyFlags(before | _NO_CHECK_TIME)
    try:
        yield
    finally:
        context.verify_flags = before


def clock_difference(context: ssl.SSLContext, address: str, certificate: Mapping[str, Any] | None) -> str:
    """Return a message that names the certificate with invalid dates, this host's time, and the fix.

    ``certificate`` is the peer's, as ``getpeercert`` returns it, or None if it is not known.
    """
    now = time.time()
    certificates = [(f"the certificate of {address}", certificate)] if certificate else []
    authorities = context.get_ca_certs()
    if len(authorities) == 1:  # the cluster's CA; the system trust store has many unrelated CAs
        certificates.append(("the cluster's CA", authorities[0]))
    remedy = "the clock is wrong on this host or on the master: see `timedatectl`"
    for label, dates in certificates:
        not_before, not_after = (ssl.cert_time_to_seconds(str(dates[key])) for key in ("notBefore", "notAfter"))
        if now < not_before:
            return f"this host's clock says {_utc(now)}, but {label} is not valid before {_utc(not_before)}: {remedy}"
        if now > not_after:
            return f"this host's clock says {_utc(now)}, but {label} expired at {_utc(not_after)}: {remedy}"
    return f"this host's clock says {_utc(now)}, and the certificate of {address} is not valid at that time: {remedy}"


def is_certificate_refused(error: BaseException | None) -> bool:
    """Return whether the peer rejected this side's certificate."""
    return isinstance(error, ssl.SSLError) and str(error.reason or "").endswith(_ALERTS)


def handshake_error(address: str, error: BaseException | None) -> Unavailable:
    """Return the error for any other handshake failure on a master's RPC port."""
    if isinstance(error, ssl.SSLError) and error.reason in _NOT_TLS:
        return Unavailable(f"{address} does not speak TLS: is this the RPC port of a master (7443)?")
    if is_certificate_refused(error):
        return CertificateRefused(
            f"{address} refused this connection because it rejected our certificate. See its log for the reason, and "
            "check its clock (`timedatectl`)"
        )
    return Unavailable(f"TLS handshake with {address} failed: {error}")


def accept_failure(error: BaseException | None) -> str:
    """Return the reason why an incoming connection failed, for the server's log."""
    if isinstance(error, ssl.SSLCertVerificationError) and is_outside_validity(error):
        now = _utc(time.time())
        return f"{error.verify_message} according to this host's clock ({now}): see `timedatectl` on both hosts"
    if is_certificate_refused(error):
        return "the peer rejected our certificate: see its log for the reason, and check its clock"
    return str(error or "connection reset")


def _utc(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
