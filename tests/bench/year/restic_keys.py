"""Makes the benchmark's restic repositories cheap to open.

restic tunes scrypt to take up to half a second on each start, which would be a fifth of the year's CPU time.
"""

from __future__ import annotations

import hashlib
import json
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305


def lower_key_cost(repository: Path, password: str) -> None:
    """Replace the repository's key file with one that has the same password and master key."""
    (file,) = (repository / "keys").iterdir()
    costly = json.loads(file.read_text())
    if (cheap := costly | {"N": 16, "r": 1, "p": 1}) == costly:
        return
    old_key, new_key = _derive_key(costly, password), _derive_key(cheap, password)
    data = b64decode(costly["data"])
    nonce = data[:16]
    master_key = _apply_aes(old_key[:32], nonce, data[16:-16])
    encrypted = _apply_aes(new_key[:32], nonce, master_key)
    tag = Poly1305.generate_tag(new_key[48:] + _apply_aes(new_key[32:48], nonce, bytes(16)), encrypted)
    text = json.dumps(cheap | {"data": b64encode(nonce + encrypted + tag).decode()}).encode()
    file.with_name(hashlib.sha256(text).hexdigest()).write_bytes(text)
    file.unlink()


def _derive_key(key_file: dict[str, Any], password: str) -> bytes:
    cost = {name.lower(): key_file[name] for name in ("N", "r", "p")}
    return hashlib.scrypt(password.encode(), salt=b64decode(key_file["salt"]), maxmem=1 << 28, **cost)


def _apply_aes(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)
