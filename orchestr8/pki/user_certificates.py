"""Validates user-supplied certificates and keys, and re-encodes them with only the parts that a server needs."""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from orchestr8.limits import KIB, MIB
from orchestr8.pki.certificates import key_pair_problem
from orchestr8.util.sized_cache import cached_by_size

_CACHE_SIZE = 2048  # more than fit into a proxy's configuration, which is regenerated on every change
_CACHE_BYTES = 48 * MIB
_RSA_BITS_MIN, _CURVE_BITS_MIN = 2048, 256
# All sites share the size limit of a proxy's configuration, so a single Secret must not use it up.
_PAIR_BYTES_MAX, AUTHORITIES_BYTES_MAX = 64 * KIB, 256 * KIB
_PEM = serialization.Encoding.PEM
_UNREADABLE = (
    ValueError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


@cached_by_size(_CACHE_SIZE, _CACHE_BYTES, lambda _, chain, key: 2 * (len(chain) + len(key)))
def key_pair(chain_pem: bytes, key_pem: bytes) -> tuple[str, str] | str:
    """Return the chain and key in PEM, or a description of the problem.

    Issuer certificates that OpenSSL rejects as weak are omitted, because no client would accept them either.
    """
    try:
        if problem := key_pair_problem(chain_pem, key_pem):
            return problem
    except _UNREADABLE:
        return "holds no certificate that can be read"
    leaf, *issuers = x509.load_pem_x509_certificates(chain_pem)
    if weakness := _weakness(leaf):
        return f"holds a certificate {weakness}"
    chain = b"".join(each.public_bytes(_PEM) for each in (leaf, *(each for each in issuers if not _weakness(each))))
    key = serialization.load_pem_private_key(key_pem, password=None, unsafe_skip_rsa_key_validation=True)
    plain = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    if len(chain) + len(plain) > _PAIR_BYTES_MAX:
        return f"holds more than {_PAIR_BYTES_MAX // KIB} KiB: keep only the certificate and its issuers"
    return chain.decode(), plain.decode()


@cached_by_size(_CACHE_SIZE, _CACHE_BYTES, lambda result, pem: len(result) + len(pem))
def authorities(pem: str) -> str:
    """Return the certificates in ``pem`` without duplicates, or "" if there are none or any is unreadable."""
    try:
        found = x509.load_pem_x509_certificates(pem.encode(errors="replace"))
        for each in found:
            each.public_key(), each.subject, each.issuer
    except _UNREADABLE:
        return ""
    return "".join(dict.fromkeys(each.public_bytes(_PEM).decode() for each in found))


@cached_by_size(_CACHE_SIZE, _CACHE_BYTES, lambda names, pem: 100 * len(names) + len(pem))
def host_names(chain_pem: str) -> tuple[str, ...]:
    """Return the lower-case DNS names of a chain that ``key_pair`` has accepted."""
    for extension in x509.load_pem_x509_certificate(chain_pem.encode()).extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            return tuple(name.lower() for name in extension.value.get_values_for_type(x509.DNSName))
    return ()


def _weakness(certificate: x509.Certificate) -> str:
    try:
        key, digest = certificate.public_key(), certificate.signature_hash_algorithm
        certificate.extensions, certificate.subject, certificate.issuer  # noqa: B018 - parsed only when asked for
    except _UNREADABLE:
        return "with parts that cannot be read"
    if isinstance(digest, hashes.MD5 | hashes.SHA1):
        return f"that is signed with {digest.name.upper()}, which browsers do not accept: use SHA-256"
    if isinstance(key, rsa.RSAPublicKey):
        return "" if key.key_size >= _RSA_BITS_MIN else f"for RSA with {key.key_size} bits: use {_RSA_BITS_MIN} or more"
    is_strong_curve = isinstance(key, ec.EllipticCurvePublicKey) and key.key_size >= _CURVE_BITS_MIN
    return "" if is_strong_curve or isinstance(key, ed25519.Ed25519PublicKey) else "with a weak key"
