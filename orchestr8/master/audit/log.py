"""Audit log: who changed what through the API, and who read Secrets.

The log records requests that modify something (for proxied requests, judged by the HTTP method), connect to a
container, read a Secret or volume or backup data, or attempt to impersonate without permission. It never records
unauthenticated requests, because anyone could then fill it, and it never records bodies.

Logging never delays a request. Entries wait in a bounded queue, and a thread writes them to the master's data directory
or to the journal. Entries that do not fit in the queue or on the disk are counted, and the next line written reports
how many were lost. The newest file is ``audit.log``, the oldest ``audit.log.9``.

Source: Kubernetes, "Auditing" (Metadata).
"""

from __future__ import annotations

import datetime as dt
import os
import shutil
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import msgspec
import trio

from orchestr8 import limits
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.messages import AnyResponse, Request, Response, SocketResponse
from orchestr8.master.apiserver.own_routes import OWN_API
from orchestr8.master.apiserver.routes import PROXY, ResourceTarget
from orchestr8.raft.health.disk_reserve import reserve_bytes

_READING = ("GET", "HEAD")
_CONNECTING = ("attach", "exec", "portforward")  # may start as a GET, but can modify state
_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete", "GET": "get", "HEAD": "get"}
_MAX_NAME_CHARS = 256  # a name can be as long as a header
_IMPERSONATED = "impersonate-user"


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of the audit log.

    ``by`` is the authenticated user if that user impersonated ``user``. ``path`` is set for non-resource and proxied
    requests. ``revision`` is the revision of the written object, or otherwise this master's latest revision.
    ``dry_run`` marks a request that wrote nothing.
    """

    time: dt.datetime
    id: str
    user: str
    by: str = ""
    address: str
    verb: str
    resource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    dry_run: bool = msgspec.field(name="dryRun", default=False)
    code: int
    revision: int = 0


class _Meta(msgspec.Struct, frozen=True, rename="camel"):
    name: str = ""
    resource_version: str = ""


class _Written(msgspec.Struct, frozen=True):
    metadata: _Meta = _Meta()


class _Action(msgspec.Struct, frozen=True):
    verb: str
    resource: str = ""
    namespace: str = ""
    name: str = ""


def is_recorded(request: Request, target: ResourceTarget | None) -> bool:
    """Return whether the request must be logged."""
    if target is None:
        return (
            request.method not in _READING or _is_denied_impersonation(request) or _own_api_action(request) is not None
        )
    if not target.kind.stored:
        return False  # a review only answers a query, whatever its method
    return request.method not in _READING or target.subresource in _CONNECTING or target.kind.kind == "Secret"


def audit_entry(
    request: Request,
    target: ResourceTarget | None,
    response: AnyResponse,
    *,
    authenticated_user: str,
    time: dt.datetime,
    id: str,
    revision: int,
    dry_run: bool = False,
) -> AuditEntry:
    """Build the log entry for a request and its response.

    ``authenticated_user`` is the user named by the certificate or token. ``revision`` is this master's latest revision.
    """
    user = request.identity.user or authenticated_user
    action, written = _action(request, target), _written_metadata(response)
    return AuditEntry(
        time=time,
        id=id,
        user=user[:_MAX_NAME_CHARS],
        by=authenticated_user[:_MAX_NAME_CHARS] if authenticated_user != user else "",
        address=request.remote,
        verb=action.verb,
        resource=action.resource,
        namespace=action.namespace[:_MAX_NAME_CHARS],
        name=(action.name or written.name)[:_MAX_NAME_CHARS],
        path=request.path[:_MAX_NAME_CHARS] if target is None or target.subresource == PROXY else "",
        dry_run=dry_run,
        code=101 if isinstance(response, SocketResponse) else response.status,
        revision=int(written.resource_version) if written.resource_version.isdecimal() else revision,
    )


def _action(request: Request, target: ResourceTarget | None) -> _Action:
    verb = _VERBS.get(request.method, request.method.lower())
    if target is None:
        if _is_denied_impersonation(request):
            return _Action("impersonate", "users", name=request.headers.get(_IMPERSONATED, ""))
        return _own_api_action(request) or _Action(verb)
    resource = f"{target.resource}/{target.subresource}" if target.subresource else target.resource
    return _Action(verb, resource, target.namespace, target.name)


def _own_api_action(request: Request) -> _Action | None:
    """Return the action of an /orchestr8/v1 request for a single object, or None for lists, which hold no secrets."""
    if not request.path.startswith(OWN_API):
        return None
    match request.path.removeprefix(OWN_API).rstrip("/").split("/"):
        case ["volumes", namespace, claim, verb]:
            return _Action(verb, "volumes", namespace, claim)
        case ["history", "object" | "revert" as verb] if verb == "object" or request.method == "POST":
            resource, namespace, name = map(request.query.text, ("resource", "namespace", "name"))
            return _Action(
                "get" if verb == "object" else verb, f"{resource[:_MAX_NAME_CHARS]}/history", namespace, name
            )
        case ["backups", name]:
            return _Action("get", "backups", name=name)
        case ["backups" | "masters" | "nodes" as resource, name, verb]:
            return _Action(verb, resource, name=name)
    return None


def _is_denied_impersonation(request: Request) -> bool:
    """Return whether impersonation was denied. The request's identity is only set if it was allowed."""
    return not request.identity.user and any(name.startswith("impersonate-") for name in request.headers)


def _written_metadata(response: AnyResponse) -> _Meta:
    if not isinstance(response, Response) or response.status >= 300:
        return _Meta()
    try:
        return msgspec.json.decode(response.body, type=_Written).metadata
    except msgspec.MsgspecError:
        return _Meta()


FILE_NAME = "audit.log"
_JOURNAL_NOTICE = b"<5>"  # journal priority "notice"
_BATCH_SECONDS = 0.02  # pause between writes: a thread hop plus a file write costs as much as a request
Write = Callable[[bytes], None]


class AuditLog:
    """Queue of entries that a thread writes out. ``write`` appends complete lines and may raise OSError."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._pending: list[AuditEntry] = []
        self._lost = 0
        self._available = trio.Event()

    def record(self, entry: AuditEntry) -> None:
        if len(self._pending) >= limits.AUDIT_WAITING:
            self._lost += 1
            return
        self._pending.append(entry)
        self._available.set()

    async def run(self) -> None:
        """Write entries until cancelled, then flush the queue."""
        try:
            while True:
                await self._available.wait()
                self._available = trio.Event()
                with trio.CancelScope(shield=True):  # dequeued entries must be written
                    lost = await trio.to_thread.run_sync(self._write_entries, *self._drain())
                    self._lost += lost
                await trio.sleep(_BATCH_SECONDS)
        finally:
            self._lost += self._write_entries(*self._drain())

    def _drain(self) -> tuple[list[AuditEntry], int]:
        taken = self._pending, self._lost
        self._pending, self._lost = [], 0
        return taken

    def _write_entries(self, entries: list[AuditEntry], lost: int) -> int:
        """Write the entries and return how many were lost. Runs in a thread, so it must not update the counter."""
        lines = [msgspec.json.encode(each) for each in entries]
        if lost:
            lines.append(msgspec.json.encode({"lost": lost}))
        if not lines:
            return 0
        try:
            self._write(b"\n".join(lines) + b"\n")
        except OSError as error:
            lost += len(entries)
            get_logger().warning("cannot write the audit log", why=str(error), lost=lost)
            return lost
        return 0


def open_log(destination: str, directory: Path) -> AuditLog | None:
    """Open the log selected by the ``master.audit`` setting: file, journal or off."""
    if destination == "off":
        return None
    return AuditLog(write_to_journal if destination == "journal" else RotatingFile(directory).write)


def write_to_journal(lines: bytes) -> None:
    sys.stderr.buffer.write(b"".join(_JOURNAL_NOTICE + line for line in lines.splitlines(keepends=True)))
    sys.stderr.buffer.flush()


class RotatingFile:
    """Append-only file that is rotated when full. The oldest file is deleted."""

    def __init__(
        self, directory: Path, *, max_bytes: int = limits.AUDIT_FILE_BYTES, max_files: int = limits.AUDIT_FILES
    ) -> None:
        self._directory = directory
        self._max_bytes = max_bytes
        self._files = log_files(directory, max_files)

    def write(self, lines: bytes) -> None:
        """Append lines. Raises OSError on failure, or if the Raft log needs the remaining disk space."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        space = shutil.disk_usage(self._directory)
        if space.free < 2 * reserve_bytes(space.total):
            raise OSError("the disk is nearly full")
        file = self._directory / FILE_NAME
        if file.exists() and file.stat().st_size + len(lines) > self._max_bytes:
            for older, newer in pairwise(reversed(self._files)):
                if newer.exists():
                    newer.replace(older)
        with open(file, "ab", opener=lambda name, flags: os.open(name, flags, 0o600)) as opened:
            opened.write(lines)


def log_files(directory: Path, count: int = limits.AUDIT_FILES) -> list[Path]:
    """Return the possible paths of the log files, newest first."""
    return [directory / (f"{FILE_NAME}.{number}" if number else FILE_NAME) for number in range(count)]
