"""Writes a key file that restic opens in a millisecond instead of half a second, and new repositories that have one.

restic slows its key derivation down to protect guessable passwords, and has no option for that. Ours have 256 random
bits, so the delay protects nothing, and it would be most of the cost of a small backup. `restic init` spends seconds on
calibrating it. restic tries the key whose name starts with KEY_HINT first, and otherwise its own.

Source: restic's design document, "Repository Format" and "Keys, Encryption and MAC".
"""

from __future__ import annotations

import hashlib
import hmac
import itertools
import secrets
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import trio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic.address import TargetAddress, parse_address
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.program import KEY_HINT, ssh_options
from orchestr8.util.async_programs import run_program
from orchestr8.util.atomic_files import replace_file

if TYPE_CHECKING:
    from orchestr8.backup.versions.bucket import BucketRepository

_SCRYPT_COST = 128
_UPLOAD_SECONDS = 120.0
_REPOSITORY_VERSION, _POLYNOMIAL_DEGREE = 2, 53


def build_key_file(password: str, master_key: bytes) -> bytes:
    """``master_key`` is the JSON that `restic cat masterkey` prints. The same arguments give the same file."""
    salt = hmac.digest(password.encode(), master_key, "sha512")
    derived = hashlib.scrypt(password.encode(), salt=salt, n=_SCRYPT_COST, r=1, p=1, dklen=64)
    data = _seal(derived, salt[:16], master_key)  # this key encrypts nothing else, so any nonce will do
    fields = {"username": "orchestr8", "kdf": "scrypt", "N": _SCRYPT_COST, "r": 1, "p": 1, "salt": salt, "data": data}
    # A file's name is its hash, so an unused field is varied until the name fits.
    start = msgspec.json.encode(fields).removesuffix(b"}") + b',"hostname":"'
    files = (b'%b%d"}' % (start, number) for number in itertools.count())
    return next(each for each in files if hashlib.sha256(each).hexdigest().startswith(KEY_HINT))


async def create_in_bucket(repository: Repository) -> bool:
    """Create a repository in S3. Return False, having changed nothing, if `restic init` must do that or say why not.

    The master key derives from the password, so a second attempt completes an interrupted one. Raises ResticFailed.
    """
    if parse_address(repository.address).scheme != "s3":
        return False
    try:
        return await trio.to_thread.run_sync(_create_in_bucket, repository, abandon_on_cancel=True)
    except TargetFailed as error:
        raise ResticFailed(f"cannot create the repository {repository.path}: {error.message}") from error


async def upload_key_file(repository: Repository, content: bytes, private: Path) -> None:
    """The file appears whole or not at all. ``private`` has ssh's files. Raises Orchestr8Error or OSError."""
    target, name = parse_address(repository.address), _key_name(content)
    if target.scheme == "s3":
        await trio.to_thread.run_sync(lambda: _open_bucket(repository).write(name, content), abandon_on_cancel=True)
    elif target.scheme == "sftp":
        await trio.Path(private, "key").write_bytes(content)
        await _send_file(target, repository.path, name, private)
    else:
        path = Path(target.path, repository.path, name)
        await trio.to_thread.run_sync(lambda: replace_file(path, content, mode=0o400), abandon_on_cancel=True)


def _create_in_bucket(repository: Repository) -> bool:
    from orchestr8.backup.s3 import RequestRefused

    key = hmac.digest(repository.password.encode(), f"master key of {repository.path}".encode(), "sha512")
    master_key = msgspec.json.encode({"mac": {"k": key[32:48], "r": key[48:]}, "encrypt": key[:32]})
    name = _key_name(key_file := build_key_file(repository.password, master_key))
    try:
        if (bucket := _open_bucket(repository)).has_files_besides(name):
            return False
    except TargetFailed:  # restic also creates a missing bucket
        return False
    trio.from_thread.check_cancelled()
    try:
        bucket.write(name, key_file)
    except RequestRefused:
        return False
    config = {"version": _REPOSITORY_VERSION, "id": secrets.token_hex(32), "chunker_polynomial": _draw_polynomial()}
    trio.from_thread.check_cancelled()
    bucket.write("config", _seal(key, secrets.token_bytes(16), msgspec.json.encode(config)))
    return True


def _draw_polynomial() -> str:
    """Return a random irreducible polynomial over GF(2), with which restic splits files, in hexadecimal.

    The degree n is prime, so a polynomial is irreducible if it divides x^(2^n) - x (Rabin's test).
    """
    while True:
        candidate, power = 1 << _POLYNOMIAL_DEGREE | secrets.randbits(_POLYNOMIAL_DEGREE) | 1, 0b10
        for _ in range(_POLYNOMIAL_DEGREE):
            power = int(f"{power:b}", 4)  # squaring doubles each exponent
            while (excess := power.bit_length() - candidate.bit_length()) >= 0:
                power ^= candidate << excess
        if power == 0b10:
            return f"{candidate:x}"


def _key_name(content: bytes) -> str:
    return f"keys/{hashlib.sha256(content).hexdigest()}"


def _seal(key: bytes, nonce: bytes, data: bytes) -> bytes:
    """``key`` has 32 bytes for the encryption, and 16 for each half of Poly1305-AES."""
    sealed = _encrypt(key[:32], nonce, data)
    pad = _encrypt(key[32:48], nonce, bytes(16))  # the first block in counter mode is the encrypted nonce
    return nonce + sealed + Poly1305.generate_tag(key[48:] + pad, sealed)


def _encrypt(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)


def _open_bucket(repository: Repository) -> BucketRepository:
    from orchestr8.backup.versions.bucket import Bucket, BucketRepository  # its library takes memory

    return BucketRepository(Bucket(repository.address, repository.credentials), repository.path)


async def _send_file(target: TargetAddress, repository: str, name: str, private: Path) -> None:
    directory = f"{'.' if target.is_in_home else ''}{target.path}/{repository}"
    quoted = directory.replace("\\", "\\\\").replace('"', '\\"')
    batch = f'cd "{quoted}"\nput key .key\nrename .key {name}\n'
    login = f"{target.user}@[{target.host}]"
    command = ["sftp", "-b", "-", "-P", str(target.port or 22), *ssh_options(private), login]
    result = await run_program(command, seconds=_UPLOAD_SECONDS, stdin=batch.encode(), cwd=private)
    if result.returncode:
        raise ResticFailed(f"sftp failed: {result.stderr.decode(errors='replace').strip()}")
