"""Ed25519 signing of releases, and verification against a host's trusted keys. Keys are in OpenSSL's PEM."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from orchestr8.errors import ConfigError
from orchestr8.release import tree

HOST_KEYS = Path("/etc/orchestr8/trusted-keys")

_MAX_KEY_BYTES = 4096


class SigningKey:
    """The private key that signs releases."""

    def __init__(self, key: Ed25519PrivateKey) -> None:
        self._key = key

    @classmethod
    def generate(cls) -> SigningKey:
        return cls(Ed25519PrivateKey.generate())

    @classmethod
    def read(cls, path: Path) -> SigningKey:
        """Read the key from a file. Raises ConfigError or OSError."""
        try:
            key = serialization.load_pem_private_key(_read(path), None)
        except (ValueError, TypeError, UnsupportedAlgorithm):
            key = None
        if not isinstance(key, Ed25519PrivateKey):
            raise ConfigError(
                f"{path} is not an unencrypted Ed25519 private key: create one with `openssl genpkey -algorithm "
                "ed25519`"
            )
        return cls(key)

    def private_pem(self) -> bytes:
        form = serialization.PrivateFormat.PKCS8
        return self._key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())

    def public_pem(self) -> bytes:
        form = serialization.PublicFormat.SubjectPublicKeyInfo
        return self._key.public_key().public_bytes(serialization.Encoding.PEM, form)

    def public_key(self) -> bytes:
        """Return the raw 32-byte public key, the form that is used for trusted keys."""
        return self._key.public_key().public_bytes_raw()

    def sign(self, message: bytes) -> bytes:
        return self._key.sign(message)


def trusted_keys(host_keys: Path = HOST_KEYS) -> list[bytes]:
    """Return the public keys in the running program's tree and in ``host_keys``. Raises ConfigError or OSError."""
    running = tree.running_tree()
    directories = [*([running / tree.TRUSTED_KEYS] if running else []), host_keys]
    files = [
        file
        for directory in directories
        if directory.is_dir()
        for file in sorted(directory.iterdir())
        if file.is_file()
    ]
    return [_public_key(file) for file in files]


def is_signed(message: bytes, signature: bytes, keys: Iterable[bytes]) -> bool:
    """Return whether one of the keys has signed the message."""
    for key in keys:
        try:
            Ed25519PublicKey.from_public_bytes(key).verify(signature, message)
        except InvalidSignature:
            continue
        return True
    return False


def key_id(key: bytes) -> str:
    """Return a short fingerprint of a public key."""
    return hashlib.sha256(key).hexdigest()[:16]


def _public_key(path: Path) -> bytes:
    try:
        key = serialization.load_pem_public_key(_read(path))
    except (ValueError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, Ed25519PublicKey):
        raise ConfigError(f"{path} is not an Ed25519 public key in PEM format (BEGIN PUBLIC KEY): replace or remove it")
    return key.public_bytes_raw()


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(_MAX_KEY_BYTES)
