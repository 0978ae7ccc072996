"""Read the manifests of a branch's newest commit with the host's git, within limits of time and size.

Nothing is checked out: the files are read from git's objects, so no link, hook, filter or submodule of the repository
has any effect. git runs without the host's configuration and keys, and knows no transports but http, https and ssh.
It resolves no name and follows no redirect, so it calls only addresses that the guard has seen. That also holds
behind an HTTP proxy (proxy_relay.py).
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
from orchestr8.api.manifest_text import SUFFIXES
from orchestr8.master.address_guard import AddressGuard, AddressRefused, resolve
from orchestr8.master.sources.proxy_relay import relay_to
from orchestr8.master.sources.record import SourceFailure, SourceSpec
from orchestr8.outbound.connections import proxy_for
from orchestr8.outbound.proxies import ProxyError

_PROGRAMS = "/usr/local/bin:/usr/bin:/bin"
_LOOK_SECONDS = 0.05  # at the size of what is being fetched
_ERROR_BYTES = 16 * limits.KIB
_ADD_AGAIN = "orchestr8 source add --help  # add it again with --replace"
_SETTINGS = {
    "fetch.unpackLimit": "1",  # keep the pack as it came, so that its size on disk is what was sent
    "pack.threads": "1",
    "core.bigFileThreshold": "1m",
    "gc.auto": "0",
    "maintenance.auto": "false",
    "http.followRedirects": "false",  # credentials go to the server that was named, and to no other
}


class Commit(msgspec.Struct, frozen=True):
    """Holds the manifests of one commit, by their paths."""

    id: str
    subject: str
    files: dict[str, bytes]


# (spec, data of its Secret, the commit that was read last, the guard) to the newest commit. Raises SourceFailure.
ReadCommit = Callable[[SourceSpec, Mapping[str, bytes], Commit | None, AddressGuard | None], Awaitable[Commit]]


async def read_commit(
    spec: SourceSpec, secret: Mapping[str, bytes], known: Commit | None, guard: AddressGuard | None
) -> Commit:
    """Return the newest commit; ``known`` itself, without a fetch, if the branch has not moved."""
    for program, package in (("git", "git"), *((("ssh", "openssh-client"),) if spec.is_ssh else ())):
        if shutil.which(program, path=_PROGRAMS) is None:
            raise SourceFailure(f"the leading master has no {program}", f"apt install {package}  # on every master")
    try:
        folder = Path(tempfile.mkdtemp(prefix="orchestr8-source-"))
        try:
            with trio.move_on_after(limits.SOURCE_FETCH_SECONDS):
                async with _route(spec, guard) as route:
                    return await _read(_Git(folder, _environment(folder, spec, secret, route)), spec, known)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(shutil.rmtree, folder, True)
    except ProxyError as error:
        remedy = "systemctl cat orchestr8-master  # on the leading master: check HTTPS_PROXY, HTTP_PROXY and NO_PROXY"
        raise SourceFailure(str(error), remedy) from error
    except OSError as error:
        raise SourceFailure(f"git cannot be run: {error.strerror}", "orchestr8 doctor --all") from error
    cause = f"{spec.url} was not read within {limits.SOURCE_FETCH_SECONDS} s"
    raise SourceFailure(cause, f"git ls-remote {shlex.quote(spec.url)}  # on the leading master: does it answer?")


class _Route(msgspec.Struct, frozen=True):
    """Holds either the server's addresses or the URL of the proxy that git must use."""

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
        return [place[0] for _, place in await resolve(host, port, guard)]
    except AddressRefused as refusal:
        cause = f"{host} leads to {refusal}, which only an administrator's source may call"
        raise SourceFailure(cause, _ADD_AGAIN) from refusal
    except (OSError, ValueError) as error:
        raise SourceFailure(f"the name {host} is not found", f"getent hosts {host}  # on the leading master") from error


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
    for path, (_, size) in blobs.items():  # each stands between two line ends
        files[path], at = contents[at + 1 : at + 1 + size], at + size + 2
    return Commit(commit, subject, files)


def _manifest_blobs(listing: bytes, folder: str) -> dict[str, tuple[str, int]]:
    """Return id and size of each manifest in a listing of ls-tree, except for hidden ones such as .github/."""
    blobs: dict[str, tuple[str, int]] = {}
    for entry in filter(None, listing.decode(errors="replace").split("\0")):
        facts, _, path = entry.partition("\t")
        mode, _, blob, size = facts.split()
        suffix = PurePosixPath(path).suffix.lower()
        if any(part.startswith(".") for part in path.removeprefix(folder).split("/")):
            continue
        if mode in ("120000", "160000") and suffix in ("", *SUFFIXES):  # to skip it would prune what it stands for
            raise SourceFailure(
                f"{path} is a link or a submodule, which is not followed", "commit the files themselves"
            )
        if mode.startswith("100") and suffix in SUFFIXES:
            blobs[path] = blob, int(size)
    if len(blobs) > limits.SOURCE_OBJECTS or sum(size for _, size in blobs.values()) > limits.SOURCE_TEXT_BYTES:
        most = f"{limits.SOURCE_OBJECTS} files or {limits.SOURCE_TEXT_BYTES // limits.MIB} MiB"
        raise SourceFailure(f"its manifests are more than {most}", "add a source for each of several folders")
    return blobs


def _environment(folder: Path, spec: SourceSpec, secret: Mapping[str, bytes], route: _Route) -> dict[str, str]:
    """Return all variables of git. Credentials go there and into files, because every user can read arguments."""
    host, port = spec.server
    settings = dict(_SETTINGS)
    if route.proxy_url:
        settings["http.proxy"] = route.proxy_url
    else:
        bracketed = (f"[{each}]" if ":" in each else each for each in route.addresses)
        settings["http.curloptResolve"] = f"*:{port}:{','.join(bracketed)}"  # however curl spells the host
    needed = ("ssh-privatekey", "known_hosts") if spec.is_ssh else () if "ca.crt" in secret else ("password",)
    if spec.secret and (missing := [key for key in needed if not secret.get(key)]):
        raise SourceFailure(f"Secret {spec.secret} has no {' and no '.join(missing)}", "orchestr8 source add --help")
    for key in {"ssh-privatekey", "known_hosts", "ca.crt"} & secret.keys():
        (folder / key).touch(0o600)
        (folder / key).write_bytes(secret[key].replace(b"\r\n", b"\n").strip() + b"\n")
    if "ca.crt" in secret:
        settings["http.sslCAInfo"] = str(folder / "ca.crt")
    if "password" in secret:
        login = secret.get("username", b"git").strip() + b":" + secret["password"].strip(b"\r\n")
        settings["http.extraHeader"] = f"Authorization: Basic {base64.b64encode(login).decode()}"
    ssh_options = (
        *("BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "StrictHostKeyChecking=yes"),
        *("GlobalKnownHostsFile=/dev/null", f"UserKnownHostsFile={folder}/known_hosts"),
        f"IdentityFile={folder}/ssh-privatekey",
        *(f"HostName={address}" for address in route.addresses[:1]),
        *(f"Port={port}", f"HostKeyAlias={host if port == 22 else f'[{host}]:{port}'}"),
    )
    environment = {
        "PATH": _PROGRAMS,
        "HOME": str(folder),
        "LC_ALL": "C",
        "GIT_DIR": str(folder / "repository"),
        "GIT_ALLOC_LIMIT": str(limits.SOURCE_FETCH_BYTES),  # a small pack can hold a huge object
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
    """Runs git in a folder of its own, which may not grow beyond limits.SOURCE_FETCH_BYTES."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self._folder = folder
        self._environment = environment

    async def __call__(self, *words: str, stdin: bytes = b"") -> bytes:
        """Return what git prints. Raises SourceFailure."""
        given, printed, errors = (self._folder / name for name in ("input", "output", "errors"))
        given.write_bytes(stdin)
        with given.open("rb") as source, printed.open("wb") as output, errors.open("wb") as error_output:
            process = await trio.lowlevel.open_process(
                ("git", *words),
                stdin=source,
                stdout=output,
                stderr=error_output,
                cwd=self._folder,
                env=self._environment,
                start_new_session=True,
            )
        try:
            while process.returncode is None:
                with trio.move_on_after(_LOOK_SECONDS):
                    await process.wait()
                await trio.to_thread.run_sync(self._check_size, printed)
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # with the programs that speak for it
                with trio.CancelScope(shield=True):
                    await process.wait()
        if process.returncode:
            with errors.open("rb") as file:
                raise _failure(file.read(_ERROR_BYTES).decode(errors="replace"))
        return printed.read_bytes()

    def _check_size(self, printed: Path) -> None:
        total = 0
        for path in self._folder.rglob("*"):
            with contextlib.suppress(FileNotFoundError):  # git renames what it has fetched
                total += path.stat().st_size
        if total > limits.SOURCE_FETCH_BYTES or printed.stat().st_size > 2 * limits.SOURCE_TEXT_BYTES:
            cause = f"one commit of the repository is too large: at most {limits.SOURCE_FETCH_BYTES // limits.MIB} MiB"
            raise SourceFailure(cause, "keep the manifests in a repository or a branch of their own")


def _failure(errors: str) -> SourceFailure:
    """Return git's own words. What the server says is left out: it may be a page that only masters can reach."""
    lines = [line.removeprefix("fatal: ").strip() for line in errors.splitlines() if not line.startswith("remote:")]
    said = re.sub(r" after \d+ ms", "", next(filter(None, lines), "it ended without a word"))[:300]
    if re.search("could not read Username|Authentication failed|Permission denied|error: 40[13]", errors):
        return SourceFailure(
            "the server refuses access", "orchestr8 source add --help  # name a Secret that it accepts"
        )
    if "Host key verification failed" in errors:
        remedy = "put the server's key, as `ssh-keyscan HOST` prints it, into known_hosts, once you know it to be right"
        return SourceFailure("the server's key is not among the Secret's known_hosts", remedy)
    if re.search(r"error: 30\d", said):
        return SourceFailure(
            f"git: {said}", "add the source with the address that this leads to, which may end in .git"
        )
    return SourceFailure(f"git: {said}", _ADD_AGAIN)
