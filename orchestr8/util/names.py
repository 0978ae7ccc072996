"""Generates uids and name suffixes from an injected random source, and formats host:port addresses."""

from __future__ import annotations

import hashlib
import os
import random
import socket

# The alphabet of Kubernetes' generateName: no vowels, so that it cannot form words, and no look-alike characters.
_SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
_UUID_MASK = 0xF000_C000_0000_0000_0000  # version and variant (RFC 9562, 5.4)
_UUID_4 = 0x4000_8000_0000_0000_0000
_FETCHED_BYTES = 4096


class NameGenerator:
    """Generates uids, name suffixes and keys from a random source. The same seed gives the same values."""

    def __init__(self, source: random.Random) -> None:
        self._source = source

    def uid(self) -> str:
        bits = self._source.getrandbits(128) & ~_UUID_MASK | _UUID_4
        text = f"{bits:032x}"
        return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"

    def suffix(self, length: int = 5) -> str:
        return "".join(self._source.choices(_SUFFIX_ALPHABET, k=length))

    def random_bytes(self, count: int) -> bytes:
        """Return bytes for a key or password. They are secure if the generator is ``system_name_generator()``."""
        return self._source.randbytes(count)

    def for_owner(self, owner_uid: str) -> NameGenerator:
        """Return a generator whose uids ``is_generated_for`` recognizes.

        Users can write an object's name, labels, annotations and owner references, but never choose its uid. The
        leader therefore marks its temporary objects there, in the same write that creates them.
        """
        return _OwnedNames(self._source, owner_uid)


class _OwnedNames(NameGenerator):
    def __init__(self, source: random.Random, owner_uid: str) -> None:
        super().__init__(source)
        self._owner_uid = owner_uid

    def uid(self) -> str:
        return with_mark(super().uid(), self._owner_uid)


def is_generated_for(uid: str, owner_uid: str) -> bool:
    return uid == with_mark(uid, owner_uid)


def with_mark(uid: str, owner_uid: str) -> str:
    """Replace the last 48 bits with a digest of the others and the owner. Stored objects depend on this formula."""
    start = uid.rpartition("-")[0]
    return f"{start}-{hashlib.sha256(f'{owner_uid} {start}'.encode()).hexdigest()[:12]}"


def host_name() -> str:
    """Return this host's name without its domain: the default name of a master or node."""
    return socket.gethostname().partition(".")[0].lower()


def host_port(host: str, port: int) -> str:
    """Return ``host:port``, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host and not host.startswith("[") else f"{host}:{port}"


def with_port(text: str, port: int) -> str:
    """Normalise a user-supplied address, with or without a port and brackets, to ``host:port``."""
    if text.count(":") > 1 and not text.startswith("["):
        return host_port(text, port)
    host, _, port_text = text.rpartition(":")
    return text if host and port_text.isdigit() and not text.endswith("]") else f"{text}:{port}"


class _Entropy(random.SystemRandom):
    """Buffered system randomness. A system call per name would cost more than the rest of generating it."""

    def __init__(self) -> None:
        super().__init__()
        self._bytes = b""

    def getrandbits(self, k: int) -> int:
        size = (k + 7) // 8
        if len(self._bytes) < size:
            self._bytes = os.urandom(max(size, _FETCHED_BYTES))
        taken, self._bytes = self._bytes[:size], self._bytes[size:]
        return int.from_bytes(taken, "big") >> (size * 8 - k)


def system_name_generator() -> NameGenerator:
    """Return a name generator for production, which uses the operating system's randomness."""
    return NameGenerator(_Entropy())
