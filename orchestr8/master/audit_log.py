"""Record who changed what through the API, and who read Secrets: which requests, with what contents, and where.

Recorded are requests that change something (also behind the proxy, by their method), that connect to a container, that
read a Secret or the data of volumes and backups, and those that try to impersonate without permission. Requests of
unknown clients are never recorded, or a stranger could fill the log; bodies are never recorded.

Recording never delays a request: entries wait in a bounded queue for a thread that writes them to files in the master's
folder, or to the journal. Entries that do not fit into the queue or on the disk are counted, and the next line says how
many were lost. The newest file is ``audit.log``, the oldest ``audit.log.9``.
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
_CONNECTING = ("attach", "exec", "portforward")  # they may start as a GET, but can change something
_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete", "GET": "get", "HEAD": "get"}
_MAX_NAME_CHARS = 256  # a name may be as long as a header
_IMPERSONATED = "impersonate-user"


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Hold one line of the log.

    ``by`` is the authenticated user when it impersonated ``user``. ``path`` is set for requests that are not about an
    object, and for proxied ones. ``revision`` is that of the written object, or else the newest that this master had.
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
    """Return whether the request goes into the log."""
    if target is None:
        return (
            request.method not in _READING or _is_refused_impersonation(request) or _own_api_action(request) is not None
        )
    if not target.kind.stored:
        return False  # it only asks a question, whatever its method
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
    """Describe a request and its response.

    ``authenticated_user`` is the user of the certificate or token. ``revision`` is the newest on this master.
    """
    user = request.identity.user or authenticated_user
    action, written = _action(request, target), _written(response)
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
        if _is_refused_impersonation(request):
            return _Action("impersonate", "users", name=request.headers.get(_IMPERSONATED, ""))
        return _own_api_action(request) or _Action(verb)
    resource = f"{target.resource}/{target.subresource}" if target.subresource else target.resource
    return _Action(verb, resource, target.namespace, target.name)


def _own_api_action(request: Request) -> _Action | None:
    """Return the action of a request below /orchestr8/v1 that names an object; None for lists: they have no secrets."""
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


def _is_refused_impersonation(request: Request) -> bool:
    """Return whether an impersonation was refused: the identity is only set when it was allowed."""
    return not request.identity.user and any(name.startswith("impersonate-") for name in request.headers)


def _written(response: AnyResponse) -> _Meta:
    if not isinstance(response, Response) or response.status >= 300:
        return _Meta()
    try:
        return msgspec.json.decode(response.body, type=_Written).metadata
    except msgspec.MsgspecError:
        return _Meta()


FILE_NAME = "audit.log"
_JOURNAL_NOTICE = b"<5>"  # the priority "notice" of the journal
_GATHER_SECONDS = 0.02  # between two writes: the way to the thread and the file costs as much as a request
Write = Callable[[bytes], None]


class AuditLog:
    """Queue entries and write them in a thread; ``write`` appends whole lines, and raises OSError."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._waiting: list[AuditEntry] = []
        self._lost = 0
        self._available = trio.Event()

    def record(self, entry: AuditEntry) -> None:
        if len(self._waiting) >= limits.AUDIT_WAITING:
            self._lost += 1
            return
        self._waiting.append(entry)
        self._available.set()

    async def run(self) -> None:
        """Write entries until cancelled; all that were queued by then are written."""
        try:
            while True:
                await self._available.wait()
                self._available = trio.Event()
                with trio.CancelScope(shield=True):  # entries that have left the queue must be written
                    lost = await trio.to_thread.run_sync(self._write_entries, *self._take())
                    self._lost += lost
                await trio.sleep(_GATHER_SECONDS)
        finally:
            self._lost += self._write_entries(*self._take())

    def _take(self) -> tuple[list[AuditEntry], int]:
        taken = self._waiting, self._lost
        self._waiting, self._lost = [], 0
        return taken

    def _write_entries(self, entries: list[AuditEntry], lost: int) -> int:
        """Write the entries and return how many were lost. Runs in a thread, so it must not change the counter."""
        lines = [msgspec.json.encode(each) for each in entries]
        if lost:
            lines.append(msgspec.json.encode({"lost": lost}))
        if not lines:
            return 0
        try:
            self._write(b"\n".join(lines) + b"\n")
        except OSError as error:
            lost += len(entries)
            get_logger().warning("the audit log cannot be written", why=str(error), lost=lost)
            return lost
        return 0


def open_log(destination: str, folder: Path) -> AuditLog | None:
    """Open the log that the setting ``master.audit`` names: file, journal or off."""
    if destination == "off":
        return None
    return AuditLog(write_to_journal if destination == "journal" else RotatingFile(folder).write)


def write_to_journal(lines: bytes) -> None:
    sys.stderr.buffer.write(b"".join(_JOURNAL_NOTICE + line for line in lines.splitlines(keepends=True)))
    sys.stderr.buffer.flush()


class RotatingFile:
    """Append to a file; rename it when it is full, and delete the oldest."""

    def __init__(
        self, folder: Path, *, max_bytes: int = limits.AUDIT_FILE_BYTES, max_files: int = limits.AUDIT_FILES
    ) -> None:
        self._folder = folder
        self._max_bytes = max_bytes
        self._files = log_files(folder, max_files)

    def write(self, lines: bytes) -> None:
        """Append lines. Raises OSError, also when the Raft log needs the remaining space."""
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        space = shutil.disk_usage(self._folder)
        if space.free < 2 * reserve_bytes(space.total):
            raise OSError("the disk is nearly full")
        file = self._folder / FILE_NAME
        if file.exists() and file.stat().st_size + len(lines) > self._max_bytes:
            for older, newer in pairwise(reversed(self._files)):
                if newer.exists():
                    newer.replace(older)
        with open(file, "ab", opener=lambda name, flags: os.open(name, flags, 0o600)) as opened:
            opened.write(lines)


def log_files(folder: Path, count: int = limits.AUDIT_FILES) -> list[Path]:
    """Return the paths that the log's files may have, newest first."""
    return [folder / (f"{FILE_NAME}.{number}" if number else FILE_NAME) for number in range(count)]
