"""Keep the keys that encrypt the cluster's state on this host's disk, and encrypt with them. Everything here blocks.

A file beside the host's other keys, mode 0600, has one key a line: its generation and 32 bytes in hex. The newest key
encrypts, all decrypt, and older ones are removed when no file needs them any more. A copy of the state without this
file reveals nothing.

An encrypted file begins with a header: magic, the key's id, a nonce, and zeros up to the end of the sector, so that the
rest lies in the same sectors as without encryption. The cipher is AES-256 in counter mode: any part of a file can be
read by itself, and appending changes nothing before it. Damage is detected by the checksums inside the files.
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
    """Hold this host's encryption keys."""

    header_bytes = _HEADER.size

    def __init__(self, folder: Path, random_source: random.Random) -> None:
        """Load the keys in ``folder``. There are none if the file is missing or damaged; a damaged one is set aside."""
        self._path = folder / FILE
        self._random = random_source
        self._keys = _load(self._path)

    @property
    def generation(self) -> int:
        """Return the newest key's generation, or 0 without any key: then files are not encrypted."""
        return self._keys[0].generation if self._keys else 0

    @property
    def has_older(self) -> bool:
        return len(self._keys) > 1

    def ensure_generation(self, generation: int) -> None:
        """Create a new key unless there is one of ``generation`` already. Raise OSError: then nothing has changed."""
        if generation > self.generation:
            self._save((_key(generation, self._random.randbytes(_KEY_BYTES)), *self._keys))

    def remove_older(self) -> None:
        """Keep only the newest key, once no file needs another. Raise OSError."""
        if self.has_older:
            self._save(self._keys[:1])

    def new_header(self) -> bytes:
        """Return the header for one new file, with the newest key; it is empty while there is no key."""
        return _HEADER.pack(_MAGIC, self._keys[0].id, self._random.randbytes(_BLOCK_BYTES)) if self._keys else b""

    def parse_header(self, first_bytes: bytes) -> bytes:
        """Return the header in the first bytes of a file. It is empty if the file is not encrypted."""
        return first_bytes if len(first_bytes) == _HEADER.size and first_bytes.startswith(_MAGIC) else b""

    def is_newest(self, header: bytes) -> bool:
        """Tell whether a new file would have the same key."""
        return _HEADER.unpack(header)[1] == self._keys[0].id if header and self._keys else not header and not self._keys

    def crypt(self, header: bytes, offset: int, data: bytes) -> bytes:
        """Encrypt or decrypt the bytes at ``offset`` behind the header. Raise CorruptState without the key."""
        return self.key_stream(header, offset)(data)

    def key_stream(self, header: bytes, offset: int) -> Callable[[bytes], bytes]:
        """Return a function like ``crypt`` for consecutive pieces of a file, from ``offset`` on."""
        if not header:
            return bytes
        _, key_id, nonce = _HEADER.unpack(header)
        key = next((each for each in self._keys if each.id == key_id), None)
        if key is None:
            raise CorruptState(
                f"{self._path} lacks the key of what is on the disk: put that file back from a copy of this host, or"
                " replace this host"
            )
        counter = (int.from_bytes(nonce, "big") + offset // _BLOCK_BYTES) % _COUNTERS
        stream = Cipher(algorithms.AES(key.secret), modes.CTR(counter.to_bytes(_BLOCK_BYTES, "big"))).encryptor()
        stream.update(bytes(offset % _BLOCK_BYTES))
        return stream.update

    def encrypt(self, data: bytes) -> bytes:
        """Return a whole file encrypted."""
        header = self.new_header()
        return header + self.crypt(header, 0, data)

    def decrypt(self, content: bytes) -> bytes:
        """Return what ``encrypt`` was given, or an unencrypted file unchanged. Raise CorruptState."""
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
