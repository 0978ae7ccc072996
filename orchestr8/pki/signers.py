"""Signs CertificateSigningRequests according to the rules of the signer that they name.

    kubernetes.io/kube-apiserver-client          a user, with groups in O         client auth
    kubernetes.io/kube-apiserver-client-kubelet  a node, O system:nodes, no SAN   client auth
    kubernetes.io/kubelet-serving                a node, O system:nodes, SANs     server auth

No approval can produce a certificate for the administrators' or the masters' group. Only the key, subject and
alternative names of a request are used. Source: Kubernetes, "Certificates and Certificate Signing Requests" (Kubernetes
signers).
"""

from __future__ import annotations

import datetime as dt
import secrets
from collections.abc import Collection, Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orchestr8.errors import BadRequest, Forbidden
from orchestr8.pki.ca import Authority
from orchestr8.pki.certificates import ADMINS
from orchestr8.rpc.service import MASTERS, NODES, SERIAL_RANDOM_BITS

CLIENT = "kubernetes.io/kube-apiserver-client"
KUBELET_CLIENT = "kubernetes.io/kube-apiserver-client-kubelet"
KUBELET_SERVING = "kubernetes.io/kubelet-serving"
SIGNERS = (CLIENT, KUBELET_CLIENT, KUBELET_SERVING)

LIFE = dt.timedelta(days=365)  # the default and the maximum
NODE = "system:node:"
_BACKDATED = dt.timedelta(minutes=5)  # as in Kubernetes
_RSA_BITS_MIN = 2_048
_SIGNATURE, _ENCIPHERMENT, _CLIENT, _SERVER = "digital signature", "key encipherment", "client auth", "server auth"


def read(pem: bytes) -> x509.CertificateSigningRequest:
    """Return the request, or raise BadRequest unless its own key has signed it."""
    try:
        request = x509.load_pem_x509_csr(pem)
        key = request.public_key()
        good = request.is_signature_valid
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise BadRequest(f"spec.request is not a certificate request in PEM: {error}") from error
    weak = isinstance(key, rsa.RSAPublicKey) and key.key_size < _RSA_BITS_MIN
    if not good or weak or not isinstance(key, rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey):
        raise BadRequest("spec.request: must be signed by its own key: EC, Ed25519, or RSA of 2048 bits or more")
    return request


def check(signer: str, pem: bytes, usages: Collection[str]) -> None:
    """Check the request against the signer's rules.

    Raises BadRequest for an invalid request, or Forbidden with the rule that it violates.
    """
    request = read(pem)
    names, groups = _subject_values(request, NameOID.COMMON_NAME), _subject_values(request, NameOID.ORGANIZATION_NAME)
    alternatives = _alternative_names(request)
    needed = _SERVER if signer == KUBELET_SERVING else _CLIENT
    if needed not in usages or not {_SIGNATURE, _ENCIPHERMENT, needed}.issuperset(usages):
        raise Forbidden(
            f"{signer} requires the usage {needed}, and allows only {_SIGNATURE} and {_ENCIPHERMENT} in addition"
        )
    if signer == CLIENT:
        if reserved := {ADMINS, MASTERS, NODES} & set(groups):
            raise Forbidden(f"{signer} does not sign certificates for members of {', '.join(sorted(reserved))}")
        if len(names) != 1 or not names[0]:
            raise Forbidden(f"{signer}: the subject must have exactly one common name, which is the user name")
        return
    if groups != [NODES] or len(names) != 1 or not names[0].removeprefix(NODE) or not names[0].startswith(NODE):
        raise Forbidden(f"{signer}: the subject must be O={NODES}, CN={NODE}NAME")
    if signer == KUBELET_CLIENT and alternatives:
        raise Forbidden(f"{signer} does not allow alternative names")
    others = [each for each in alternatives if not isinstance(each, x509.DNSName | x509.IPAddress)]
    if signer == KUBELET_SERVING and (not alternatives or others):
        raise Forbidden(
            f"{signer}: at least one alternative name is required, and all must be DNS names or IP addresses"
        )


def served_as(pem: bytes) -> tuple[str, tuple[str, ...]]:
    """Return the common name, and every DNS name and address that a certificate for this request would cover."""
    request = read(pem)
    served = (each for each in _alternative_names(request) if isinstance(each, x509.DNSName | x509.IPAddress))
    return _subject_values(request, NameOID.COMMON_NAME)[0], tuple(str(each.value) for each in served)


def issue(authority: Authority, pem: bytes, usages: Collection[str], seconds: int | None, now: dt.datetime) -> bytes:
    """Return the certificate in PEM for a request that ``check`` has accepted. It never outlives its CA.

    Revocation needs the issue time, which is part of the serial number.
    """
    request = read(pem)
    life = LIFE if seconds is None else min(LIFE, dt.timedelta(seconds=seconds))
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH if _SERVER in usages else ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        x509.CertificateBuilder()
        .subject_name(request.subject)
        .issuer_name(authority.certificate.subject)
        .public_key(request.public_key())
        .serial_number(int(now.timestamp()) << SERIAL_RANDOM_BITS | secrets.randbits(SERIAL_RANDOM_BITS))
        .not_valid_before(now - _BACKDATED)
        .not_valid_after(min(now + life, authority.certificate.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(usages), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()), critical=False)
    )
    if alternatives := _alternative_names(request):
        builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _key_usage(usages: Collection[str]) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,  # TLS 1.3 needs it, whatever else is requested
        key_encipherment=_ENCIPHERMENT in usages,
        key_cert_sign=False,
        crl_sign=False,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _subject_values(request: x509.CertificateSigningRequest, oid: x509.ObjectIdentifier) -> list[str]:
    return [str(each.value) for each in request.subject.get_attributes_for_oid(oid)]


def _alternative_names(request: x509.CertificateSigningRequest) -> Sequence[x509.GeneralName]:
    try:
        return list(request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    except x509.ExtensionNotFound:
        return []
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise BadRequest(f"spec.request: its names cannot be read: {error}") from error
