"""Issue certificates: who gets which name, groups and uses, and for how long.

    who        CN                    O                          used as
    master     system:master:NAME    system:masters-internal    server and client, with its addresses
    node       system:node:NAME      system:nodes               client only: it can never pose as a master
    kubelet    system:node:NAME      system:nodes               server only, with what master/kubelet_access.py allows
    admin      kubernetes-admin      system:masters             client
    viewer     NAME                  orchestr8:viewers          client
    person     NAME                  GROUP, any number          client: rights come from roles that are bound to them

CN and O are user and groups for the API server, as in Kubernetes (Authentication, X509 client certificates), and name
and roles of a ``rpc.service.RpcPeer``. Time is an argument.
"""

from __future__ import annotations

import datetime as dt
import ipaddress
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, PublicKeyAlgorithmOID

from orchestr8.errors import BadRequest
from orchestr8.pki.ca import BACKDATED, Authority, PrivateKey, PublicKey, certificate_from_pem, common_name
from orchestr8.rpc.service import MASTERS, NODES, PeerCertificate

LEAF_LIFE = dt.timedelta(days=90)
PERSON_LIFE = dt.timedelta(days=365)

ADMINS = "system:masters"
ADMIN_BINDING_PREFIX = "orchestr8:admin:"  # and the name of whom `orchestr8 kubeconfig --admin` has made one
VIEWERS = "orchestr8:viewers"
_NAME_CHARS = 64  # of a common name: RFC 5280, appendix A


@dataclass(frozen=True, slots=True)
class CertificateSubject:
    """Describe whom a certificate is for.

    With ``serves`` a server may use it for ``addresses`` (IP addresses and DNS names), with ``connects`` a client.
    ``organisation`` "" means none; ``groups`` are further ones, of a person.
    """

    name: str
    organisation: str
    serves: bool = False
    connects: bool = True
    addresses: tuple[str, ...] = ()
    life: dt.timedelta = LEAF_LIFE
    groups: tuple[str, ...] = ()


def master(name: str, addresses: Iterable[str]) -> CertificateSubject:
    """Return the subject of a master; ``addresses`` is everything clients may call it by, and localhost is added."""
    all_addresses = dict.fromkeys([*addresses, "127.0.0.1", "::1", "localhost"])
    return CertificateSubject(f"system:master:{name}", MASTERS, serves=True, addresses=tuple(all_addresses))


def node(name: str) -> CertificateSubject:
    return CertificateSubject(f"system:node:{name}", NODES)


def kubelet_server(name: str, addresses: Iterable[str]) -> CertificateSubject:
    return CertificateSubject(f"system:node:{name}", NODES, serves=True, connects=False, addresses=tuple(addresses))


def admin() -> CertificateSubject:
    return CertificateSubject("kubernetes-admin", ADMINS, life=PERSON_LIFE)


def viewer(name: str) -> CertificateSubject:
    return CertificateSubject(name, VIEWERS, life=PERSON_LIFE)


def person(name: str, groups: Iterable[str] = ()) -> CertificateSubject:
    """Return the subject of a user, or raise BadRequest for a name that no certificate can carry."""
    if not 0 < len(name) <= _NAME_CHARS:
        raise BadRequest(f"a user's name has 1 to {_NAME_CHARS} characters in a certificate, not {len(name)}")
    return CertificateSubject(name, "", life=PERSON_LIFE, groups=tuple(dict.fromkeys(groups)))


def issue(authority: Authority, public_key: PublicKey, subject: CertificateSubject, now: dt.datetime) -> bytes:
    """Return a certificate in PEM for ``public_key``, valid from an hour ago and never longer than its CA."""
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH] if subject.connects else []
    if subject.serves:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    builder = (
        x509.CertificateBuilder()
        .subject_name(_name(subject))
        .issuer_name(authority.certificate.subject)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(min(now + subject.life, authority.certificate.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_LEAF_USAGE, critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()),
            critical=False,
        )
    )
    if subject.addresses:
        names = [_general_name(address) for address in subject.addresses]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def signing_request(key: PrivateKey, subject: CertificateSubject) -> bytes:
    """Return a CSR in PEM, whose signature proves that the sender has the key.

    Only key and addresses are taken from it.
    """
    builder = x509.CertificateSigningRequestBuilder().subject_name(_name(subject))
    if subject.addresses:
        names = [_general_name(address) for address in subject.addresses]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@dataclass(frozen=True, slots=True)
class SigningRequest:
    """Hold what is accepted from a CSR: the proven key, and the addresses that a master asks for."""

    public_key: PublicKey
    addresses: tuple[str, ...]


def read_request(csr_pem: bytes) -> SigningRequest:
    """Read a CSR, or raise BadRequest unless it is of an EC P-256 key and has a good signature."""
    try:
        request = x509.load_pem_x509_csr(csr_pem)
        valid = request.is_signature_valid
        key = request.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise BadRequest(f"csr_pem is not a certificate request in PEM: {error}") from error
    if not valid or not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise BadRequest("csr_pem must be signed by the EC P-256 key that it carries")
    try:
        names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return SigningRequest(key, ())
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise BadRequest(f"csr_pem: its names cannot be read: {error}") from error
    return SigningRequest(
        key, tuple(str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress))
    )


@dataclass(frozen=True, slots=True)
class CertificateInfo:
    """Hold what a certificate says. ``serial`` is hex; with ``for_clients`` its owner may open connections with it."""

    name: str
    organisation: str
    addresses: tuple[str, ...]
    not_before: dt.datetime
    not_after: dt.datetime
    serial: str
    for_clients: bool

    @property
    def renew_at(self) -> dt.datetime:
        """Return when two thirds of its life are over. The rest is for a cluster that is switched off or cut off."""
        return self.not_before + (self.not_after - self.not_before) * 2 / 3


def read(certificate_pem: bytes) -> CertificateInfo:
    certificate = certificate_from_pem(certificate_pem)
    names: Iterable[x509.GeneralName] = ()
    usages: Iterable[x509.ObjectIdentifier] = ()
    with suppress(x509.ExtensionNotFound):
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    with suppress(x509.ExtensionNotFound):
        usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    return CertificateInfo(
        name=common_name(certificate.subject),
        organisation=_attribute(certificate.subject, NameOID.ORGANIZATION_NAME),
        addresses=tuple(str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress)),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
        serial=f"{certificate.serial_number:x}",
        for_clients=ExtendedKeyUsageOID.CLIENT_AUTH in usages,
    )


def as_peer(certificate_pem: bytes) -> PeerCertificate:
    """Return a certificate as the other end of a connection sees it. Raise CorruptState."""
    certificate = certificate_from_pem(certificate_pem)
    return PeerCertificate(
        common_name(certificate.subject),
        tuple(str(each.value) for each in certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)),
        common_name(certificate.issuer),
        certificate.not_valid_before_utc.timestamp(),
        certificate.not_valid_after_utc.timestamp(),
    )


def _attribute(name: x509.Name, oid: x509.ObjectIdentifier) -> str:
    attributes = name.get_attributes_for_oid(oid)
    return str(attributes[0].value) if attributes else ""


def _name(subject: CertificateSubject) -> x509.Name:
    organisations = filter(None, (subject.organisation, *subject.groups))
    return x509.Name(
        [
            *(x509.NameAttribute(NameOID.ORGANIZATION_NAME, each) for each in organisations),
            x509.NameAttribute(NameOID.COMMON_NAME, subject.name),
        ]
    )


def _general_name(address: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(address))
    except ValueError:
        return x509.DNSName(address)


_LEAF_USAGE = x509.KeyUsage(
    digital_signature=True,
    key_cert_sign=False,
    crl_sign=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    encipher_only=False,
    decipher_only=False,
)


_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)  # of TLS 1.3 (RFC 8446, 4.2.3)
_PAIRS_CACHED = 1_024


@lru_cache(maxsize=_PAIRS_CACHED)
def key_pair_problem(chain_pem: bytes, key_pem: bytes) -> str:
    """Return what is wrong with a certificate and a key that a user brings, in words, or "".

    A server with many certificates would refuse all of them for one that cannot be read, so each pair is checked
    before.
    """
    try:
        chain = x509.load_pem_x509_certificates(chain_pem)
        certificate_key = chain[0].public_key()
    except (ValueError, IndexError, UnsupportedAlgorithm):
        return "holds no certificate that can be read"
    try:
        # Nothing is computed with it here, and testing the primes of 200 keys would hold a master up for seconds.
        key = serialization.load_pem_private_key(key_pem, password=None, unsafe_skip_rsa_key_validation=True)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return "holds no private key that can be read without a password"
    if isinstance(key, ec.EllipticCurvePrivateKey) and not isinstance(key.curve, _CURVES):
        return f"holds a key of the curve {key.curve.name}, which browsers do not take: use P-256, P-384 or P-521"
    if not isinstance(key, ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey):
        return "holds a key that is neither EC, Ed25519 nor RSA"
    if chain[0].public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        return "holds a certificate for RSASSA-PSS alone, which few programs read: use one for RSA"
    if _encoded(certificate_key) != _encoded(key.public_key()):
        return "holds a certificate and a key that do not belong together"
    return ""


def _encoded(key: object) -> bytes:
    encoded: bytes = key.public_bytes(  # type: ignore[attr-defined]
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return encoded
