"""The keys that encrypt the cluster's state at rest on this host, and the cipher. Everything here blocks.

The key file is stored with the host's other keys, with mode 0600. Each line has a generation and a 32-byte key in hex.
The newest key encrypts, all keys decrypt, and older keys are removed once no file needs them. A copy of the state
without this file reveals nothing.

An encrypted file starts with a header: a magic number, the key id, a nonce, and zero padding to the end of the sector,
so that the data has the same sector alignment as without encryption. The cipher is AES-256 in counter mode, which
allows random access and appending without rewriting earlier data. The checksums inside the files detect corruption.
"""

from __future__ import annotations

import hashlib
import random
import struct
from collections.abc import Callable
from pathlib import Path

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from orchestr8.errors import CorruptState
from orchestr8.pki.files import write_private

FILE = "encryption.keys"
FIRST = 1  # the generation that every host starts with
_HEADER = struct.Struct("<8s8s16s480x")
_MAGIC = b"o8crypt\n"
_KEY_BYTES, _KEY_ID_BYTES, _BLOCK_BYTES = 32, 8, 16
_COUNTERS = 1 << 128


class _Key(msgspec.Struct, frozen=True):
    generation: int
    secret: bytes
    id: bytes

    def __repr__(self) -> str:
        return f"_Key({self.generation})"


class EncryptionKeys:
    """This host's encryption keys."""

    header_bytes = _HEADER.size

    def __init__(self, directory: Path, random_source: random.Random) -> None:
        """Load the keys in ``directory``. There are none if the file is missing or damaged; a damaged file is
        renamed.
        """
        self._path = directory / FILE
        self._random = random_source
        self._keys = _load(self._path)

    @property
    def generation(self) -> int:
        """Return the newest key's generation, or 0 if there is no key and files are not encrypted."""
        return self._keys[0].generation if self._keys else 0

    @property
    def has_older(self) -> bool:
        return len(self._keys) > 1

    def ensure_generation(self, generation: int) -> None:
        """Create a key unless ``generation`` has been reached. Raises OSError, in which case nothing is changed."""
        if generation > self.generation:
            self._save((_key(generation, self._random.randbytes(_KEY_BYTES)), *self._keys))

    def remove_older(self) -> None:
        """Remove all but the newest key. Call this once no file needs the others. Raises OSError."""
        if self.has_older:
            self._save(self._keys[:1])

    def new_header(self) -> bytes:
        """Return the header for a new file that uses the newest key, or b"" if there is no key."""
        return _HEADER.pack(_MAGIC, self._keys[0].id, self._random.randbytes(_BLOCK_BYTES)) if self._keys else b""

    def parse_header(self, first_bytes: bytes) -> bytes:
        """Return the header from the first bytes of a file, or b"" if the file is not encrypted."""
        return first_bytes if len(first_bytes) == _HEADER.size and first_bytes.startswith(_MAGIC) else b""

    def is_newest(self, header: bytes) -> bool:
        """Return whether a file with this header uses the same key as a new file would."""
        return _HEADER.unpack(header)[1] == self._keys[0].id if header and self._keys else not header and not self._keys

    def crypt(self, header: bytes, offset: int, data: bytes) -> bytes:
        """Encrypt or decrypt the bytes at ``offset`` after the header. Raises CorruptState if the key is missing."""
        return self.key_stream(header, offset)(data)

    def key_stream(self, header: bytes, offset: int) -> Callable[[bytes], bytes]:
        """Return a function like ``crypt`` for consecutive chunks of a file, starting at ``offset``."""
        if not header:
            return bytes
        _, key_id, nonce = _HEADER.unpack(header)
        key = next((each for each in self._keys if each.id == key_id), None)
        if key is None:
            raise CorruptState(
                f"{self._path} lacks the key for the data on this disk: restore that file from a copy of this host, "
                "or replace this host"
            )
        counter = (int.from_bytes(nonce, "big") + offset // _BLOCK_BYTES) % _COUNTERS
        stream = Cipher(algorithms.AES(key.secret), modes.CTR(counter.to_bytes(_BLOCK_BYTES, "big"))).encryptor()
        stream.update(bytes(offset % _BLOCK_BYTES))
        return stream.update

    def encrypt(self, data: bytes) -> bytes:
        """Return the encrypted content of a whole file, including the header."""
        header = self.new_header()
        return header + self.crypt(header, 0, data)

    def decrypt(self, content: bytes) -> bytes:
        """Reverse ``encrypt``. An unencrypted file is returned unchanged. Raises CorruptState."""
        header = self.parse_header(content[: _HEADER.size])
        return self.crypt(header, 0, content[len(header) :])

    def _save(self, keys: tuple[_Key, ...]) -> None:
        write_private(self._path, "".join(f"{key.generation} {key.secret.hex()}\n" for key in keys).encode())
        self._keys = keys


def _key(generation: int, secret: bytes) -> _Key:
    identified = hashlib.sha256(b"orchestr8 encryption key id\0" + secret).digest()
    return _Key(generation, secret, identified[:_KEY_ID_BYTES])


def _load(path: Path) -> tuple[_Key, ...]:
    try:
        lines = path.read_text(errors="replace").split("\n")
    except FileNotFoundError:
        return ()
    try:
        fields = [line.split() for line in lines if line.strip()]
        keys = tuple(_key(int(generation), bytes.fromhex(secret)) for generation, secret in fields)
    except ValueError:
        keys = ()
    if keys and all(len(key.secret) == _KEY_BYTES for key in keys):
        return keys
    path.replace(path.with_name(f"{FILE}.unreadable"))
    return ()
