"""Finds restic, and prepares its options and environment for one repository."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from orchestr8.backup.restic import address as keys
from orchestr8.backup.restic.address import TargetAddress, parse_address
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.config import proxy_environment
from orchestr8.distributions.host import install_command
from orchestr8.release import tree
from orchestr8.util.async_programs import run_program
from orchestr8.util.file_systems import fit_to_disk
from orchestr8.util.trees import list_tree, remove_tree, temporary_directory

KEY_HINT = "0000"  # see quick_key.py
_VERSION_MIN = (0, 18)  # older versions report a file that is deleted during a backup as an error
_VERSION_SECONDS = 30.0
_CACHE_BYTES_MAX, _CACHE_DISK_PERCENT = 1 << 30, 2
_CORES_MAX = 4  # restic's buffers grow with the number of cores that it uses
_HOW_TO_INSTALL = (
    "Use orchestr8's binary or .deb package, which includes restic, or install restic 0.18 or later from "
    "https://github.com/restic/restic/releases in /usr/local/bin"
)
_SSH_OPTIONS = (
    *("BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "StrictHostKeyChecking=yes", "UpdateHostKeys=no"),
    *("GlobalKnownHostsFile=/dev/null", "ConnectTimeout=30", "ServerAliveInterval=15", "ServerAliveCountMax=4"),
)

_FileIdentity = tuple[int, int, int, int]
_checked_programs: dict[str, _FileIdentity | None] = {}  # asking for the version takes as long as listing a repository


@dataclass(frozen=True, slots=True)
class Invocation:
    """The start of restic's command line, its environment, and the values that no message may contain."""

    argv: tuple[str, ...]
    environment: dict[str, str] = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)


def installed_restic() -> str | None:
    """Return the path of the release's restic, or else the one on the PATH."""
    release = tree.running_tree()
    return (shutil.which(str(release / tree.RESTIC)) if release else None) or shutil.which("restic")


async def find_restic() -> str:
    """Return the path of a restic that is new enough. Raises ResticFailed."""
    program = installed_restic()
    if program is None:
        raise ResticFailed(f"restic is not installed, and a pip installation does not include it. {_HOW_TO_INSTALL}")
    identity, printed = _identify_file(program), b""
    if identity is not None and _checked_programs.get(program) == identity:
        return program
    with contextlib.suppress(OSError):
        printed = (await run_program([program, "version"], seconds=_VERSION_SECONDS)).stdout
    version = re.match(rb"restic (\d+)\.(\d+)", printed)
    if version is None:
        raise ResticFailed(f"`{program} version` failed. {_HOW_TO_INSTALL}")
    major, minor = int(version[1]), int(version[2])
    if (major, minor) < _VERSION_MIN:
        raise ResticFailed(f"{program} is version {major}.{minor}, which is too old. {_HOW_TO_INSTALL}")
    _checked_programs[program] = identity
    return program


def _identify_file(path: str) -> _FileIdentity | None:
    """Return a value that changes when the file is replaced or rewritten."""
    try:
        status = Path(path).stat()
    except OSError:
        return None
    return status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns


def remove_abandoned_files(work_directory: Path) -> None:
    """Remove the key files that a killed process left behind. No run may be using ``work_directory``."""
    remove_tree(work_directory / "runs", ignore_errors=True)


def trim_cache(work_directory: Path) -> None:
    """Remove the caches of the least recently used repositories until the others fit the limit. This blocks."""
    with contextlib.suppress(OSError):  # a concurrent run may remove files, and the next call tries again
        total_bytes = 0
        caches = [each for each in (work_directory / "cache").iterdir() if each.is_dir()]
        for cache in sorted(caches, key=lambda each: each.stat().st_mtime, reverse=True):
            total_bytes += sum(each.stat().st_size for each in list_tree(cache))
            if total_bytes > fit_to_disk(_CACHE_BYTES_MAX, _CACHE_DISK_PERCENT, cache):
                remove_tree(cache)


@contextlib.contextmanager
def prepare_invocation(program: str, repository: Repository, work_directory: Path) -> Iterator[Invocation]:
    """Yield the invocation for a repository. Credentials go in variables and files, as any user can read arguments."""
    target = parse_address(repository.address)
    credentials = {key: _without_editor_marks(value) for key, value in repository.credentials.items()}
    # Without keys, restic would ask a cloud's metadata service for the host's own credentials.
    if missing := [key for key in keys.REQUIRED_KEYS[target.scheme] if not credentials.get(key)]:
        raise ResticFailed(f"the backup target's Secret has no {' and no '.join(missing)}: add the missing keys to it")
    (work_directory / "runs").mkdir(mode=0o700, parents=True, exist_ok=True)
    with temporary_directory(parent=work_directory.absolute() / "runs") as private:
        proxies = msgspec.structs.asdict(proxy_environment())
        environment = {
            **{name.upper(): value for name, value in proxies.items() if value},
            "PATH": os.environ.get("PATH", os.defpath),
            "HOME": str(private),
            "TMPDIR": str(private),
            "TZ": "UTC",
            "GOMAXPROCS": str(min(len(os.sched_getaffinity(0)), _CORES_MAX)),
            "GOMEMLIMIT": "512MiB",
            "RESTIC_REPOSITORY": target.restic_location(repository.path),
            "RESTIC_PASSWORD": repository.password,
            "RESTIC_KEY_HINT": KEY_HINT,
            "RESTIC_CACHE_DIR": str(work_directory.absolute() / "cache"),
            "RESTIC_PROGRESS_FPS": "1",
            # Each btrfs snapshot has a new device ID, with which restic would store every directory again.
            "RESTIC_FEATURES": "device-id-for-hardlinks",
        }
        secret_keys = (keys.ACCESS_KEY, keys.SECRET_KEY, keys.SESSION_TOKEN)
        s3_keys = {key: value for key in secret_keys if (value := credentials.get(key))}
        options = _backend_options(target, credentials, private)
        secrets = (repository.password, *s3_keys.values(), proxies["http_proxy"], proxies["https_proxy"])
        yield Invocation((program, "--json", *options), environment | s3_keys, tuple(filter(None, secrets)))


def _without_editor_marks(credential: str) -> str:
    """Remove a byte order mark, Windows line endings and surrounding whitespace, all of which ssh rejects."""
    return credential.removeprefix("\ufeff").replace("\r\n", "\n").strip()


def _backend_options(target: TargetAddress, credentials: dict[str, str], private: Path) -> list[str]:
    def write(key: str) -> str:
        path = private / key
        path.touch(0o600)
        path.write_text(credentials[key] + "\n")  # ssh rejects a key without the final newline
        return str(path)

    if target.scheme == "s3":
        region = ["--option", f"s3.region={target.region}"] if target.region else []
        lookup = ["--option", f"s3.bucket-lookup={target.bucket_lookup}"] if target.bucket_lookup else []
        authority = ["--cacert", write(keys.CA_CERTIFICATE)] if credentials.get(keys.CA_CERTIFICATE) else []
        return ["--stuck-request-timeout", "2m", *region, *lookup, *authority]
    if target.scheme == "sftp":
        if shutil.which("ssh") is None:
            command = install_command("openssh-client")
            raise ResticFailed(f"an SFTP target needs ssh, which is not installed: run `{command}`")
        write(keys.SSH_KEY)
        write(keys.KNOWN_HOSTS)
        return ["--option", f"sftp.args={shlex.join(ssh_options(private))}"]
    return []


def ssh_options(private: Path) -> list[str]:
    """``private`` is the invocation's directory, which has the key files."""
    files = (f"IdentityFile={private / keys.SSH_KEY}", f"UserKnownHostsFile={private / keys.KNOWN_HOSTS}")
    return ["-F", "/dev/null", *(f"-o{each}" for each in (*_SSH_OPTIONS, *files))]
