"""Fetch the newest commit of a branch or tag using the host's git, with limits on time, memory and size.

git runs without the host's configuration and keys, and only over http, https and ssh. It neither resolves names nor
follows redirects, so it connects only to addresses that the guard has checked. The same applies behind an HTTP proxy
(see proxy_relay.py). After a redirect within the server, git runs again with the new URL.
"""

from __future__ import annotations

import base64
import contextlib
import re
import shlex
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import trio

from orchestr8 import limits
from orchestr8.distributions.host import own_system
from orchestr8.distributions.table import OLDEST_GIT
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources.programs import check_program
from orchestr8.master.sources.proxy_relay import checked_addresses, relay_to
from orchestr8.master.sources.record import ADD_AGAIN, SourceFailure
from orchestr8.master.sources.render.messages import RenderContext, Rendered
from orchestr8.master.sources.spec import SourceSpec, redirected_url
from orchestr8.outbound.connections import proxy_for
from orchestr8.outbound.proxies import ProxyError
from orchestr8.util import limited_programs
from orchestr8.util.async_programs import run_program
from orchestr8.util.limited_programs import ChildLimits, DiskLimitExceeded
from orchestr8.util.trees import remove_tree
from orchestr8.util.wildcards import matches_wildcard

MEMORY_BYTES = 192 * limits.MIB  # for each of git's processes; a server can list references without end
_REFERENCE_BYTES = limits.MIB  # the references that match the branch or tag
_NAME_CHARS = 600
_SHA256_CHARS = 64
_REDIRECTS = 3
_INIT = ("init", "--quiet", "--bare", "--template=")
_SEPARATE_REPOSITORY = "keep the manifests in a separate repository or branch"
_NO_CONTEXT = RenderContext()
_SETTINGS = {
    "fetch.unpackLimit": "1",  # keep the pack as received, so that its size on disk is the download size
    "pack.threads": "1",
    "core.bigFileThreshold": "1m",
    "gc.auto": "0",
    "maintenance.auto": "false",
    "http.followRedirects": "false",  # send credentials only to the configured server
}


class ServerFailure(SourceFailure):
    """A failure that may pass by itself, such as a server that does not respond."""


class _Redirected(SourceFailure):
    def __init__(self) -> None:
        super().__init__("the server redirects, but not to a repository: it may need a login", ADD_AGAIN)


class _FetchLimits(NamedTuple):
    size_bytes: int
    seconds: float
    remedy: str


_APPLICATION_LIMITS = _FetchLimits(128 * limits.MIB, 120, "deploy a checkout with `orchestr8 deploy DIR`")


class Commit(msgspec.Struct, frozen=True):
    """The objects of one commit. ``reference`` is the server's line for the branch or tag: its object ID and name."""

    id: str
    subject: str
    reference: tuple[str, str]
    rendered: Rendered


# (spec, Secret data, last commit read, guard, context) -> newest commit. Raises SourceFailure.
ReadCommit = Callable[
    [SourceSpec, Mapping[str, bytes], Commit | None, AddressGuard | None, RenderContext], Awaitable[Commit]
]


async def read_commit(
    spec: SourceSpec,
    secret: Mapping[str, bytes],
    known: Commit | None,
    guard: AddressGuard | None,
    context: RenderContext = _NO_CONTEXT,
) -> Commit:
    """Return the newest commit. If the branch or tag has not moved, return ``known`` without fetching."""
    from orchestr8.master.sources.rendering import render

    async with _workspace(spec, guard) as directory:
        async with _fetching(directory, spec, secret, guard) as git:
            reference = await _newest_reference(git, spec)
            if known is not None and known.reference == reference:
                return known
            commit, subject = await _fetch(git, *reference)
        rendered = await render(directory, commit, spec, context, guard, secret.get("ca.crt", b""))
        return Commit(commit, subject, reference, rendered)


async def newest_object_id(spec: SourceSpec, secret: Mapping[str, bytes], guard: AddressGuard | None) -> str:
    """Return what the branch or tag points to, without fetching it. Raises SourceFailure."""
    async with _workspace(spec, guard) as directory, _fetching(directory, spec, secret, guard) as git:
        return (await _newest_reference(git, spec))[0]


async def matching_branches(
    spec: SourceSpec, secret: Mapping[str, bytes], guard: AddressGuard | None, patterns: Sequence[str]
) -> dict[str, str]:
    """Return the commit of each branch that matches a pattern, except the followed one. Raises SourceFailure."""
    async with _workspace(spec, guard) as directory, _fetching(directory, spec, secret, guard) as git:
        listed = await git.contact(("ls-remote", "--symref"), "HEAD", *(f"refs/heads/{each}" for each in patterns))
    text = listed.decode(errors="replace")
    followed = [spec.branch] if spec.branch else re.findall(r"^ref: refs/heads/(.+)\tHEAD$", text, re.MULTILINE)
    heads = re.findall(r"^([0-9a-f]{40,64})\trefs/heads/(.+)$", text, re.MULTILINE)
    return {
        name: commit
        for commit, name in heads
        if len(name) <= _NAME_CHARS and name not in followed and any(matches_wildcard(name, each) for each in patterns)
    }


@contextlib.asynccontextmanager
async def fetched_commit(
    spec: SourceSpec, secret: Mapping[str, bytes], guard: AddressGuard | None, object_id: str
) -> AsyncIterator[tuple[Path, str, str]]:
    """Yield a temporary directory with an application's commit, and its ID and subject. Raises SourceFailure."""
    async with _workspace(spec, guard) as directory:
        async with _fetching(directory, spec, secret, guard, _APPLICATION_LIMITS) as git:
            commit, subject = await _fetch(git, object_id, object_id)
        yield directory, commit, subject


@contextlib.asynccontextmanager
async def _workspace(spec: SourceSpec, guard: AddressGuard | None) -> AsyncIterator[Path]:
    """Check the host's programs, and yield a private directory. Errors of the host become SourceFailure."""
    for program in spec.programs:
        if command := check_program(program):
            raise SourceFailure(f"{program} is not installed on the leader", f"{command}  # on every master")
    try:
        if guard is not None and not spec.is_ssh:
            await _require_current_git()
        async with _private_directory() as directory:
            yield directory
    except ProxyError as error:
        remedy = "systemctl cat orchestr8-master  # on the leader: check HTTPS_PROXY, HTTP_PROXY and NO_PROXY"
        raise SourceFailure(str(error), remedy) from error
    except OSError as error:
        raise SourceFailure(f"cannot run git: {error.strerror}", "orchestr8 doctor --all") from error


async def _require_current_git() -> None:
    """Raise SourceFailure if git would resolve the server's name itself, and so could reach any address."""
    done = await run_program(
        ("git", "version"), seconds=limits.SOURCE_FETCH_SECONDS, env={"PATH": limited_programs.SEARCH_PATH}
    )
    if tuple(map(int, re.findall(r"\d+", done.text)[:2])) < OLDEST_GIT:
        raise SourceFailure(
            f"the leader's git is older than {OLDEST_GIT[0]}.{OLDEST_GIT[1]}, so it cannot be restricted to the "
            "allowed addresses",
            f"{own_system().distribution.upgrade_command('git')}  # on every master; or use an SSH address",
        )


@contextlib.asynccontextmanager
async def _private_directory() -> AsyncIterator[Path]:
    """Yield a temporary directory. It can hold many files, so a thread removes it."""
    directory = Path(tempfile.mkdtemp(prefix="orchestr8-source-"))
    try:
        yield directory
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, directory)


@contextlib.asynccontextmanager
async def _fetching(
    directory: Path,
    spec: SourceSpec,
    secret: Mapping[str, bytes],
    guard: AddressGuard | None,
    most: _FetchLimits | None = None,
) -> AsyncIterator[_Git]:
    """Yield a git that can reach the server until the time limit."""
    most = most or _FetchLimits(limits.SOURCE_FETCH_BYTES, limits.SOURCE_FETCH_SECONDS, _SEPARATE_REPOSITORY)
    with trio.move_on_after(most.seconds):
        async with _route(spec, guard) as route:
            git = _Git(directory, spec.url, _environment(directory, spec, secret, route), most)
            await git(*_INIT)
            yield git
        return
    raise ServerFailure(
        f"fetching {spec.url} timed out after {most.seconds} s",
        f"git ls-remote {shlex.quote(spec.url)}  # on the leader: check that the server responds",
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
        yield _Route(addresses=tuple(await checked_addresses(host, port, guard)))
    elif guard is None:
        yield _Route(proxy_url=proxy.url)
    else:
        async with relay_to(proxy, await checked_addresses(host, port, guard), port) as relay_url:
            yield _Route(proxy_url=relay_url)


async def _newest_reference(git: _Git, spec: SourceSpec) -> tuple[str, str]:
    """Return the object ID and the name of the reference to follow. A branch wins over a tag with the same name."""
    if spec.tag:
        wanted, missing = [f"refs/tags/{spec.tag}"], f"tag that matches {spec.tag}"
    elif spec.branch:
        wanted, missing = [f"refs/heads/{spec.branch}", f"refs/tags/{spec.branch}"], f"branch or tag {spec.branch}"
    else:
        wanted, missing = ["HEAD"], "commit"
    options = ("--refs", "--heads", "--tags", "--sort=-version:refname") if spec.tag or spec.branch else ()
    lines = (await git.contact(("ls-remote", *options), *wanted)).decode(errors="replace").splitlines()
    for pattern in wanted:
        # A * does not match a hyphen, so that v1.* does not select the pre-release v1.2.0-rc.1.
        expression = re.compile(r"[\w.+]*".join(map(re.escape, pattern.split("*"))))
        for object_id, _, name in (line.partition("\t") for line in lines):
            if len(name) <= _NAME_CHARS and expression.fullmatch(name):
                return object_id, name
    raise SourceFailure(f"{spec.url} has no {missing}", ADD_AGAIN)


async def _fetch(git: _Git, object_id: str, reference: str) -> tuple[str, str]:
    """Fetch one commit and return its ID and subject."""
    if len(object_id) == _SHA256_CHARS:
        await git.switch_to_sha256()
    await git.contact(("fetch", "--quiet", "--depth=1", "--no-tags", "--no-recurse-submodules"), reference)
    head = await git("log", "-1", "--format=%H %<(100,trunc)%s", "FETCH_HEAD^{commit}")
    commit, _, subject = head.decode(errors="replace").strip().partition(" ")
    return commit, subject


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
        "PATH": limited_programs.SEARCH_PATH,
        "HOME": str(directory),
        "LC_ALL": "C",
        "GIT_DIR": str(directory / "repository"),
        "GIT_ALLOC_LIMIT": str(limits.SOURCE_FETCH_BYTES),  # a small pack can expand to a huge object
        "GIT_ALLOW_PROTOCOL": "http:https:ssh",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_SSH_COMMAND": shlex.join(("ssh", "-F", "/dev/null", *(f"-o{each}" for each in ssh_options))),
        "GIT_CONFIG_COUNT": str(len(settings)),
    }
    for number, (name, value) in enumerate(settings.items()):
        environment |= {f"GIT_CONFIG_KEY_{number}": name, f"GIT_CONFIG_VALUE_{number}": value}
    return environment


class _Git:
    """Runs git in a private directory whose size is limited."""

    def __init__(self, directory: Path, url: str, environment: dict[str, str], most: _FetchLimits) -> None:
        self._url = url
        self._most = most
        self._directory = directory
        self._trace = directory / "headers"  # only git's trace shows where a redirect leads
        self._environment = environment | {"GIT_TRACE_CURL": str(self._trace), "GIT_TRACE_CURL_NO_DATA": "1"}

    async def switch_to_sha256(self) -> None:
        await trio.to_thread.run_sync(remove_tree, Path(self._environment["GIT_DIR"]))
        await self(*_INIT, "--object-format=sha256")

    async def contact(self, command: Sequence[str], *references: str) -> bytes:
        """Run a command against the server, and follow redirects that keep its scheme, host and port."""
        for _ in range(_REDIRECTS + 1):
            try:
                return await self(*command, "--", self._url, *references)
            except _Redirected:
                self._url = self._redirect_target()
            finally:
                self._trace.unlink(missing_ok=True)
        raise SourceFailure(f"the server redirects more than {_REDIRECTS} times", ADD_AGAIN)

    def _redirect_target(self) -> str:
        with self._trace.open(errors="replace") as trace:
            location = re.search(r"(?i)<= Recv header: location: *(\S+)", trace.read(limits.HTTP_HEADER_BYTES))
        if not (location and (target := redirected_url(self._url, location[1]))):
            raise _Redirected
        old, new = ((url.partition(":")[0], SourceSpec(url=url).server) for url in (self._url, target))
        if old != new:
            raise SourceFailure(f"the URL redirects to another server: if you trust it, use {target}", ADD_AGAIN)
        return target

    async def __call__(self, *arguments: str) -> bytes:
        """Run git and return its output. Raises SourceFailure."""
        budget = ChildLimits(MEMORY_BYTES, self._most.size_bytes, _REFERENCE_BYTES, self._most.seconds)
        try:
            finished = await limited_programs.run_limited(
                ("git", *arguments), self._directory, self._environment, budget
            )
        except DiskLimitExceeded as error:
            if arguments[0] == "ls-remote":
                raise SourceFailure("too many of the server's references match the branch or tag", ADD_AGAIN) from error
            cause = f"the commit is too large: the limit is {self._most.size_bytes // limits.MIB} MiB"
            raise SourceFailure(cause, self._most.remedy) from error
        if finished.status:
            raise _failure(finished.errors, self._most)
        return finished.output


def _failure(errors: str, most: _FetchLimits) -> SourceFailure:
    """Convert git's stderr to a failure. Server output is omitted, since it may be private to the masters."""
    lines = [line.removeprefix("fatal: ").strip() for line in errors.splitlines() if not line.startswith("remote:")]
    message = re.sub(r" after \d+ ms", "", next(filter(None, lines), "exited without an error message"))[:300]
    if re.search("could not read Username|Authentication failed|Permission denied|error: 40[13]", errors):
        return SourceFailure(
            "the server denied access", "orchestr8 source add --help  # use a Secret with valid credentials"
        )
    if re.search("out of memory|attempting to allocate", errors, re.IGNORECASE):
        cause = f"the server's response is too large for git's memory limit of {MEMORY_BYTES // limits.MIB} MiB"
        return SourceFailure(cause, most.remedy)
    if "Host key verification failed" in errors:
        remedy = "get the server's key with `ssh-keyscan HOST`, verify it, and add it to known_hosts"
        return SourceFailure("the server's host key is not in the Secret's known_hosts", remedy)
    if re.search(r"error: 30\d", message):
        return _Redirected()
    return ServerFailure(f"git: {message}", ADD_AGAIN)
