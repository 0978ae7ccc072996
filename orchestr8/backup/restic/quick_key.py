"""Adds a second key file to a repository, which restic opens in a millisecond instead of half a second.

restic slows its key derivation down to protect guessable passwords, and has no option for that. Ours have 256 random
bits, so the delay protects nothing, and it would be most of the cost of a small backup. restic tries the key whose name
starts with KEY_HINT first, and otherwise its own. Source: restic's design document, "Keys, Encryption and MAC".
"""

from __future__ import annotations

import base64
import hashlib
import itertools
import secrets
from pathlib import Path

import msgspec
import trio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from orchestr8.backup.restic.address import TargetAddress, parse_address
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.program import KEY_HINT, ssh_options
from orchestr8.util.async_programs import run_program
from orchestr8.util.atomic_files import replace_file

_SCRYPT_COST = 128
_UPLOAD_SECONDS = 120.0


def build_key_file(password: str, master_key: bytes) -> bytes:
    """``master_key`` is the JSON that `restic cat masterkey` prints."""
    salt, nonce = secrets.token_bytes(64), secrets.token_bytes(16)
    derived = hashlib.scrypt(password.encode(), salt=salt, n=_SCRYPT_COST, r=1, p=1, dklen=64)
    sealed = _encrypt(derived[:32], nonce, master_key)
    pad = _encrypt(derived[32:48], nonce, bytes(16))  # the first block in counter mode is the encrypted nonce
    data = nonce + sealed + Poly1305.generate_tag(derived[48:] + pad, sealed)
    fields = {"username": "orchestr8", "kdf": "scrypt", "N": _SCRYPT_COST, "r": 1, "p": 1}
    fields |= {name: base64.b64encode(value).decode() for name, value in (("salt", salt), ("data", data))}
    # A file's name is its hash, so an unused field is varied until the name fits.
    files = (msgspec.json.encode(fields | {"hostname": str(number)}) for number in itertools.count())
    return next(each for each in files if hashlib.sha256(each).hexdigest().startswith(KEY_HINT))


async def upload_key_file(repository: Repository, content: bytes, private: Path) -> None:
    """The file appears whole or not at all. ``private`` has ssh's files. Raises Orchestr8Error or OSError."""
    target, name = parse_address(repository.address), f"keys/{hashlib.sha256(content).hexdigest()}"
    if target.scheme == "s3":
        await trio.to_thread.run_sync(_write_object, repository, name, content, abandon_on_cancel=True)
    elif target.scheme == "sftp":
        await trio.Path(private, "key").write_bytes(content)
        await _send_file(target, repository.path, name, private)
    else:
        path = Path(target.path, repository.path, name)
        await trio.to_thread.run_sync(lambda: replace_file(path, content, mode=0o400), abandon_on_cancel=True)


def _encrypt(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)


def _write_object(repository: Repository, name: str, content: bytes) -> None:
    from orchestr8.backup.versions.bucket import Bucket, BucketRepository  # its library takes memory

    BucketRepository(Bucket(repository.address, repository.credentials), repository.path).write(name, content)


async def _send_file(target: TargetAddress, repository: str, name: str, private: Path) -> None:
    directory = f"{'.' if target.is_in_home else ''}{target.path}/{repository}"
    quoted = directory.replace("\\", "\\\\").replace('"', '\\"')
    batch = f'cd "{quoted}"\nput key .key\nrename .key {name}\n'
    login = f"{target.user}@[{target.host}]"
    command = ["sftp", "-b", "-", "-P", str(target.port or 22), *ssh_options(private), login]
    result = await run_program(command, seconds=_UPLOAD_SECONDS, stdin=batch.encode(), cwd=private)
    if result.returncode:
        raise ResticFailed(f"sftp failed: {result.stderr.decode(errors='replace').strip()}")
