"""Issues certificates, and defines the name, groups, usages and lifetime of each type of subject.

    subject    CN                    O                          used as
    master     system:master:NAME    system:masters-internal    server and client, with its addresses
    node       system:node:NAME      system:nodes               client only, so it cannot impersonate a master
    kubelet    system:node:NAME      system:nodes               server only, as master/apiserver/kubelet_access.py
    allows
    admin      kubernetes-admin      system:masters             client
    viewer     NAME                  orchestr8:viewers          client
    person     NAME                  any number of groups       client, with permissions from role bindings

The API server reads CN and O as the user and groups, as in Kubernetes (Authentication, X509 client certificates). The
RPC layer reads them as the name and roles of a ``rpc.service.RpcPeer``. The time is passed as an argument.
"""

from __future__ import annotations

import datetime as dt
import ipaddress
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, PublicKeyAlgorithmOID

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.pki.ca import BACKDATED, Authority, PrivateKey, PublicKey, certificate_from_pem, common_name
from orchestr8.rpc.service import MASTERS, NODES, PeerCertificate, issue_time_in_serial
from orchestr8.util.sized_cache import cached_by_size

LEAF_LIFE = dt.timedelta(days=90)
PERSON_LIFE = dt.timedelta(days=365)

ADMINS = "system:masters"
ADMIN_BINDING_PREFIX = "orchestr8:admin:"  # followed by the user name from `orchestr8 kubeconfig --admin`
VIEWERS = "orchestr8:viewers"
_NAME_CHARS = 64  # of a common name: RFC 5280, appendix A


@dataclass(frozen=True, slots=True)
class CertificateSubject:
    """The identity that a certificate is issued for.

    ``serves`` allows use as a server for ``addresses`` (IP addresses and DNS names), and ``connects`` allows use as a
    client. ``organisation`` may be "". ``groups`` are a user's additional organisations.
    """

    name: str
    organisation: str
    serves: bool = False
    connects: bool = True
    addresses: tuple[str, ...] = ()
    life: dt.timedelta = LEAF_LIFE
    groups: tuple[str, ...] = ()


def master(name: str, addresses: Iterable[str]) -> CertificateSubject:
    """Return the subject of a master. ``addresses`` are all names that clients may use; localhost is added."""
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
    """Return the subject of a user, or raise BadRequest if the name does not fit in a certificate."""
    if not 0 < len(name) <= _NAME_CHARS:
        raise BadRequest(f"a user name in a certificate must have 1 to {_NAME_CHARS} characters, not {len(name)}")
    return CertificateSubject(name, "", life=PERSON_LIFE, groups=tuple(dict.fromkeys(groups)))


def request_for_user(key: PrivateKey, subject: CertificateSubject) -> bytes:
    """Return a PEM request for a CertificateSigningRequest."""
    request = x509.CertificateSigningRequestBuilder().subject_name(_name(subject)).sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM)


def issue(authority: Authority, public_key: PublicKey, subject: CertificateSubject, now: dt.datetime) -> bytes:
    """Return a PEM certificate for ``public_key``. It is backdated by an hour and never outlives its CA."""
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
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()), critical=False)
    )
    if subject.addresses:
        names = [_general_name(address) for address in subject.addresses]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def signing_request(key: PrivateKey, subject: CertificateSubject) -> bytes:
    """Return a CSR in PEM, whose signature proves that the sender has the key.

    The issuer uses only the key and the addresses from it.
    """
    builder = x509.CertificateSigningRequestBuilder().subject_name(_name(subject))
    if subject.addresses:
        names = [_general_name(address) for address in subject.addresses]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@dataclass(frozen=True, slots=True)
class SigningRequest:
    """The parts of a CSR that are used: the verified key, and the addresses that a master requests."""

    public_key: PublicKey
    addresses: tuple[str, ...]


def read_request(csr_pem: bytes) -> SigningRequest:
    """Parse a CSR. Raises BadRequest unless it has an EC P-256 key and a valid signature."""
    try:
        request = x509.load_pem_x509_csr(csr_pem)
        valid = request.is_signature_valid
        key = request.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise BadRequest(f"csr_pem is not a certificate request in PEM: {error}") from error
    if not valid or not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise BadRequest("csr_pem must be signed by the EC P-256 key that it contains")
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
    """The fields of a certificate. ``serial`` is hex. ``for_clients`` means that it allows client authentication."""

    name: str
    organisation: str
    addresses: tuple[str, ...]
    not_before: dt.datetime
    not_after: dt.datetime
    serial: str
    for_clients: bool

    @property
    def renew_at(self) -> dt.datetime:
        """Return the time at two thirds of the lifetime. The last third is a margin for downtime or partitions."""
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
    """Return a certificate's fields as the other end of a connection sees them. Raises CorruptState."""
    certificate = certificate_from_pem(certificate_pem)
    return PeerCertificate(
        common_name(certificate.subject),
        tuple(str(each.value) for each in certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)),
        common_name(certificate.issuer),
        certificate.not_valid_before_utc.timestamp(),
        certificate.not_valid_after_utc.timestamp(),
        issue_time_in_serial(certificate.serial_number, certificate.not_valid_before_utc.timestamp()),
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


@cached_by_size(_PAIRS_CACHED, 16 * limits.MIB, lambda _, chain, key: len(chain) + len(key))
def key_pair_problem(chain_pem: bytes, key_pem: bytes) -> str:
    """Return a description of the problem with a user-supplied certificate and key, or "" if they are valid.

    A server with many certificates would reject all of them if one were unreadable, so each pair is checked first.
    """
    try:
        chain = x509.load_pem_x509_certificates(chain_pem)
        certificate_key = chain[0].public_key()
    except (ValueError, IndexError, UnsupportedAlgorithm):
        return "holds no certificate that can be read"
    try:
        # The key is not used here, and testing the primes of 200 keys would block a master for seconds.
        key = serialization.load_pem_private_key(key_pem, password=None, unsafe_skip_rsa_key_validation=True)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return "holds no private key that can be read without a password"
    if isinstance(key, ec.EllipticCurvePrivateKey) and not isinstance(key.curve, _CURVES):
        return f"holds a key on the curve {key.curve.name}, which browsers do not accept: use P-256, P-384 or P-521"
    if not isinstance(key, ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey):
        return "holds a key that is neither EC, Ed25519 nor RSA"
    if chain[0].public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        return "holds a certificate restricted to RSASSA-PSS, which few programs support: use a plain RSA certificate"
    if _encoded(certificate_key) != _encoded(key.public_key()):
        return "holds a certificate and a key that do not belong together"
    return ""


def _encoded(key: object) -> bytes:
    encoded: bytes = key.public_bytes(  # type: ignore[attr-defined]
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return encoded
