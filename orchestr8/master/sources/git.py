"""Read the manifests of a branch's newest commit using the host's git, with time and size limits.

Nothing is checked out. Files are read from git's object store, so the repository's symlinks, hooks, filters and
submodules have no effect. git runs without the host's configuration and keys, and only over http, https and ssh. It
neither resolves names nor follows redirects, so it connects only to addresses that the guard has checked. The same
applies behind an HTTP proxy (see proxy_relay.py).
"""

from __future__ import annotations

import base64
import contextlib
import os
import re
import shlex
import shutil
import signal
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path, PurePosixPath

import msgspec
import trio

from orchestr8 import limits
from orchestr8.manifests.manifest_text import SUFFIXES
from orchestr8.master.policy.address_guard import AddressGuard, AddressRefused, resolve
from orchestr8.master.sources.proxy_relay import relay_to
from orchestr8.master.sources.record import SourceFailure, SourceSpec
from orchestr8.outbound.connections import proxy_for
from orchestr8.outbound.proxies import ProxyError

_SEARCH_PATH = "/usr/local/bin:/usr/bin:/bin"
_POLL_SECONDS = 0.05  # how often the size of the download is checked
_ERROR_BYTES = 16 * limits.KIB
_ADD_AGAIN = "orchestr8 source add --help  # add the source again with --replace"
_SETTINGS = {
    "fetch.unpackLimit": "1",  # keep the pack as received, so that its size on disk is the download size
    "pack.threads": "1",
    "core.bigFileThreshold": "1m",
    "gc.auto": "0",
    "maintenance.auto": "false",
    "http.followRedirects": "false",  # send credentials only to the configured server
}


class Commit(msgspec.Struct, frozen=True):
    """The manifests of one commit, by path."""

    id: str
    subject: str
    files: dict[str, bytes]


# (spec, Secret data, last commit read, guard) -> newest commit. Raises SourceFailure.
ReadCommit = Callable[[SourceSpec, Mapping[str, bytes], Commit | None, AddressGuard | None], Awaitable[Commit]]


async def read_commit(
    spec: SourceSpec, secret: Mapping[str, bytes], known: Commit | None, guard: AddressGuard | None
) -> Commit:
    """Return the newest commit. If the branch has not moved, return ``known`` without fetching."""
    for program, package in (("git", "git"), *((("ssh", "openssh-client"),) if spec.is_ssh else ())):
        if shutil.which(program, path=_SEARCH_PATH) is None:
            raise SourceFailure(
                f"{program} is not installed on the leader", f"apt install {package}  # on every master"
            )
    try:
        directory = Path(tempfile.mkdtemp(prefix="orchestr8-source-"))
        try:
            with trio.move_on_after(limits.SOURCE_FETCH_SECONDS):
                async with _route(spec, guard) as route:
                    return await _read(_Git(directory, _environment(directory, spec, secret, route)), spec, known)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(shutil.rmtree, directory, True)
    except ProxyError as error:
        remedy = "systemctl cat orchestr8-master  # on the leader: check HTTPS_PROXY, HTTP_PROXY and NO_PROXY"
        raise SourceFailure(str(error), remedy) from error
    except OSError as error:
        raise SourceFailure(f"cannot run git: {error.strerror}", "orchestr8 doctor --all") from error
    cause = f"fetching {spec.url} timed out after {limits.SOURCE_FETCH_SECONDS} s"
    raise SourceFailure(
        cause, f"git ls-remote {shlex.quote(spec.url)}  # on the leader: check that the server responds"
    )


class _Route(msgspec.Struct, frozen=True):
    """Either the server's IP addresses or the URL of the proxy that git must use."""

    addresses: tuple[str, ...] = ()
    proxy_url: str = ""


@contextlib.asynccontextmanager
async def _route(spec: SourceSpec, guard: AddressGuard | None) -> AsyncIterator[_Route]:
    host, port = spec.server
    proxy = None if spec.is_ssh else proxy_for(spec.url.partition(":")[0], host, port)
    if proxy is None:
        yield _Route(addresses=tuple(await _addresses(spec, guard)))
    elif guard is None:
        yield _Route(proxy_url=proxy.url)
    else:
        async with relay_to(proxy, await _addresses(spec, guard), port) as relay_url:
            yield _Route(proxy_url=relay_url)


async def _addresses(spec: SourceSpec, guard: AddressGuard | None) -> list[str]:
    host, port = spec.server
    try:
        return [sockaddr[0] for _, sockaddr in await resolve(host, port, guard)]
    except AddressRefused as refusal:
        cause = f"{host} points to {refusal}, which only an administrator's source may use"
        raise SourceFailure(cause, _ADD_AGAIN) from refusal
    except (OSError, ValueError) as error:
        raise SourceFailure(f"cannot resolve {host}", f"getent hosts {host}  # on the leader") from error


async def _read(git: _Git, spec: SourceSpec, known: Commit | None) -> Commit:
    reference = f"refs/heads/{spec.branch}" if spec.branch else "HEAD"
    await git("init", "--quiet", "--bare", "--template=")
    listed = (line.split(b"\t") for line in (await git("ls-remote", "--", spec.url, reference)).splitlines())
    newest = next((each[0].decode(errors="replace") for each in listed if each[-1] == reference.encode()), None)
    if newest is None:
        raise SourceFailure(f"{spec.url} has no {f'branch {spec.branch}' if spec.branch else 'commit'}", _ADD_AGAIN)
    if known is not None and known.id == newest:
        return known
    await git("fetch", "--quiet", "--depth=1", "--no-tags", "--no-recurse-submodules", "--", spec.url, reference)
    head = await git("log", "-1", "--format=%H %<(100,trunc)%s", "FETCH_HEAD")
    commit, _, subject = head.decode(errors="replace").strip().partition(" ")
    blobs = _manifest_blobs(await git("ls-tree", "-r", "-z", "--long", commit, "--", spec.path or "."), spec.path)
    contents = await git("cat-file", "--batch=", stdin="".join(f"{blob}\n" for blob, _ in blobs.values()).encode())
    files, at = {}, 0
    for path, (_, size) in blobs.items():  # each blob is surrounded by newlines
        files[path], at = contents[at + 1 : at + 1 + size], at + size + 2
    return Commit(commit, subject, files)


def _manifest_blobs(listing: bytes, directory: str) -> dict[str, tuple[str, int]]:
    """Return the blob ID and size of each manifest in ls-tree output, skipping hidden paths such as .github/."""
    blobs: dict[str, tuple[str, int]] = {}
    for entry in filter(None, listing.decode(errors="replace").split("\0")):
        facts, _, path = entry.partition("\t")
        mode, _, blob, size = facts.split()
        suffix = PurePosixPath(path).suffix.lower()
        if any(part.startswith(".") for part in path.removeprefix(directory).split("/")):
            continue
        if mode in ("120000", "160000") and suffix in ("", *SUFFIXES):  # skipping it would prune the objects behind it
            raise SourceFailure(
                f"{path} is a symlink or a submodule, and these are not followed", "commit the files themselves"
            )
        if mode.startswith("100") and suffix in SUFFIXES:
            blobs[path] = blob, int(size)
    if len(blobs) > limits.SOURCE_OBJECTS or sum(size for _, size in blobs.values()) > limits.SOURCE_TEXT_BYTES:
        limit = f"{limits.SOURCE_OBJECTS} files or {limits.SOURCE_TEXT_BYTES // limits.MIB} MiB"
        raise SourceFailure(
            f"the manifests exceed the limit of {limit}",
            "split them into several directories and add a source for each",
        )
    return blobs


def _environment(directory: Path, spec: SourceSpec, secret: Mapping[str, bytes], route: _Route) -> dict[str, str]:
    """Return git's environment. Credentials go in variables and files, because any user can read arguments."""
    host, port = spec.server
    settings = dict(_SETTINGS)
    if route.proxy_url:
        settings["http.proxy"] = route.proxy_url
    else:
        bracketed = (f"[{each}]" if ":" in each else each for each in route.addresses)
        settings["http.curloptResolve"] = f"*:{port}:{','.join(bracketed)}"  # * matches any spelling of the host
    needed = ("ssh-privatekey", "known_hosts") if spec.is_ssh else () if "ca.crt" in secret else ("password",)
    if spec.secret and (missing := [key for key in needed if not secret.get(key)]):
        raise SourceFailure(f"Secret {spec.secret} has no {' and no '.join(missing)}", "orchestr8 source add --help")
    for key in {"ssh-privatekey", "known_hosts", "ca.crt"} & secret.keys():
        (directory / key).touch(0o600)
        (directory / key).write_bytes(secret[key].replace(b"\r\n", b"\n").strip() + b"\n")
    if "ca.crt" in secret:
        settings["http.sslCAInfo"] = str(directory / "ca.crt")
    if "password" in secret:
        login = secret.get("username", b"git").strip() + b":" + secret["password"].strip(b"\r\n")
        settings["http.extraHeader"] = f"Authorization: Basic {base64.b64encode(login).decode()}"
    ssh_options = (
        *("BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "StrictHostKeyChecking=yes"),
        *("GlobalKnownHostsFile=/dev/null", f"UserKnownHostsFile={directory}/known_hosts"),
        f"IdentityFile={directory}/ssh-privatekey",
        *(f"HostName={address}" for address in route.addresses[:1]),
        *(f"Port={port}", f"HostKeyAlias={host if port == 22 else f'[{host}]:{port}'}"),
    )
    environment = {
        "PATH": _SEARCH_PATH,
        "HOME": str(directory),
        "LC_ALL": "C",
        "GIT_DIR": str(directory / "repository"),
        "GIT_ALLOC_LIMIT": str(limits.SOURCE_FETCH_BYTES),  # a small pack can expand to a huge object
        "GIT_ALLOW_PROTOCOL": "http:https:ssh",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_LITERAL_PATHSPECS": "1",
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_SSH_COMMAND": shlex.join(("ssh", "-F", "/dev/null", *(f"-o{each}" for each in ssh_options))),
        "GIT_CONFIG_COUNT": str(len(settings)),
    }
    for number, (name, value) in enumerate(settings.items()):
        environment |= {f"GIT_CONFIG_KEY_{number}": name, f"GIT_CONFIG_VALUE_{number}": value}
    return environment


class _Git:
    """Runs git in a private directory whose size is limited to limits.SOURCE_FETCH_BYTES."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self._directory = directory
        self._environment = environment

    async def __call__(self, *arguments: str, stdin: bytes = b"") -> bytes:
        """Run git and return its output. Raises SourceFailure."""
        input_file, output_file, errors = (self._directory / name for name in ("input", "output", "errors"))
        input_file.write_bytes(stdin)
        with input_file.open("rb") as source, output_file.open("wb") as output, errors.open("wb") as error_output:
            process = await trio.lowlevel.open_process(
                ("git", *arguments),
                stdin=source,
                stdout=output,
                stderr=error_output,
                cwd=self._directory,
                env=self._environment,
                start_new_session=True,
            )
        try:
            while process.returncode is None:
                with trio.move_on_after(_POLL_SECONDS):
                    await process.wait()
                await trio.to_thread.run_sync(self._check_size, output_file)
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # includes its transport helpers
                with trio.CancelScope(shield=True):
                    await process.wait()
        if process.returncode:
            with errors.open("rb") as file:
                raise _failure(file.read(_ERROR_BYTES).decode(errors="replace"))
        return output_file.read_bytes()

    def _check_size(self, output_file: Path) -> None:
        total = 0
        for path in self._directory.rglob("*"):
            with contextlib.suppress(FileNotFoundError):  # git renames files after fetching them
                total += path.stat().st_size
        if total > limits.SOURCE_FETCH_BYTES or output_file.stat().st_size > 2 * limits.SOURCE_TEXT_BYTES:
            cause = f"the commit is too large: the limit is {limits.SOURCE_FETCH_BYTES // limits.MIB} MiB"
            raise SourceFailure(cause, "keep the manifests in a separate repository or branch")


def _failure(errors: str) -> SourceFailure:
    """Convert git's stderr to a failure. Server output is omitted, since it may be private to the masters."""
    lines = [line.removeprefix("fatal: ").strip() for line in errors.splitlines() if not line.startswith("remote:")]
    message = re.sub(r" after \d+ ms", "", next(filter(None, lines), "exited without an error message"))[:300]
    if re.search("could not read Username|Authentication failed|Permission denied|error: 40[13]", errors):
        return SourceFailure(
            "the server denied access", "orchestr8 source add --help  # use a Secret with valid credentials"
        )
    if "Host key verification failed" in errors:
        remedy = "get the server's key with `ssh-keyscan HOST`, verify it, and add it to known_hosts"
        return SourceFailure("the server's host key is not in the Secret's known_hosts", remedy)
    if re.search(r"error: 30\d", message):
        return SourceFailure(
            f"git: {message}", "add the source with the URL that this one redirects to, which may end in .git"
        )
    return SourceFailure(f"git: {message}", _ADD_AGAIN)
