"""Search the audit logs of all masters and merge what they find, for /orchestr8/v1/audit.

Each master has recorded only the requests that it served. It reads its files from the end, a bounded amount for one
request, and says how far back it came. The right to ask is ``list`` on ``auditentries`` of our own API group, in
the whole cluster or in the namespace that is asked about.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.settings import GROUP
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import HttpError, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.audit_log import AuditEntry, log_files
from orchestr8.master.protocols import MasterStreams
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService

_SEARCH = "audit.search"
_ANSWER_SECONDS = 10.0
_PIECE_BYTES = 256 * limits.KIB
_SEARCHES = trio.CapacityLimiter(1)
_Time = Annotated[dt.datetime, msgspec.Meta(tz=True)]
_entries = msgspec.json.Decoder(AuditEntry)


class AuditFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Say which entries are wanted. ``resource`` also finds its subresources, and may leave out the group."""

    user: str = ""
    verb: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    failed: bool = False
    since: _Time | None = None
    before: _Time | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1_000)] = 100

    def accepts(self, entry: AuditEntry) -> bool:
        resource = entry.resource.partition("/")[0]
        return (
            self.user in ("", entry.user, entry.by)
            and self.verb in ("", entry.verb)
            and self.resource in ("", entry.resource, resource, resource.partition(".")[0])
            and self.namespace in ("", entry.namespace)
            and self.name in ("", entry.name)
            and (not self.failed or entry.code >= 400)
            and (self.since is None or entry.time >= self.since)
            and (self.before is None or entry.time < self.before)
        )


class Findings(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what one master found, newest first.

    There may be more before ``reached``. ``lost`` counts requests that it could not record in the time searched.
    """

    entries: list[AuditEntry] = []
    reached: dt.datetime | None = None
    lost: int = 0
    problem: str = ""


class _Lost(msgspec.Struct, frozen=True):
    lost: int


def search(folder: Path, wanted: AuditFilter, at_most_bytes: int = limits.AUDIT_SEARCH_BYTES) -> Findings:
    """Search one master's files. It blocks, and raises OSError."""
    found: dict[str, AuditEntry] = {}  # by id, because a rotation during the search shows a file twice
    lost = searched_bytes = 0
    texts = (wanted.user, wanted.verb, wanted.resource, wanted.namespace, wanted.name)
    needle = msgspec.json.encode(max(texts, key=len))[1:-1]  # a line without it needs no decoding
    for piece in _pieces_from_the_end(folder):
        lines = piece.splitlines()
        first = next(filter(None, map(_entry, lines)), None)
        if first is not None and wanted.before is not None and first.time >= wanted.before:
            continue
        for line in reversed(lines):
            if line.startswith(b'{"lost"'):
                lost += _lost(line)
            elif needle in line and (entry := _entry(line)) is not None and wanted.accepts(entry):
                if len(found) == wanted.limit:
                    return Findings(entries=[*found.values()], reached=min(e.time for e in found.values()), lost=lost)
                found[entry.id] = entry
        searched_bytes += len(piece)
        if first is not None and wanted.since is not None and first.time < wanted.since:
            break
        if first is not None and searched_bytes >= at_most_bytes:
            return Findings(entries=[*found.values()], reached=first.time, lost=lost)
    return Findings(entries=[*found.values()], lost=lost)


def merge(findings: dict[str, Findings], limit: int) -> dict[str, Any]:
    """Return the newest entries of all masters down to the time that all have reached, and where to go on. Pure."""
    reached = max((each.reached for each in findings.values() if each.reached is not None), default=None)
    entries = [
        (entry, master)
        for master, each in findings.items()
        for entry in each.entries
        if reached is None or entry.time >= reached
    ]
    entries.sort(key=lambda pair: (pair[0].time, pair[0].id), reverse=True)
    return {
        "entries": [{**msgspec.to_builtins(entry), "master": master} for entry, master in entries[:limit]],
        "next": entries[limit - 1][0].time if len(entries) > limit else reached,
        "masters": [
            {"name": name, "problem": each.problem, "lost": each.lost} for name, each in sorted(findings.items())
        ],
    }


class AuditSearch:
    """Answer users and other masters. ``destination`` is the setting ``master.audit``."""

    def __init__(self, me: str, destination: str, folder: Path, others: MasterStreams) -> None:
        self._me = me
        self._destination = destination
        self._folder = folder
        self._others = others

    async def answer(self, _deps: ApiDeps, call: Call) -> Response:
        if call.rest:
            raise NotFound("the audit log has nothing below it: filter by the query")
        if call.request.method not in ("GET", "HEAD"):
            raise HttpError(405, "MethodNotAllowed", "the audit log can only be read")
        try:
            wanted = msgspec.convert(
                {name: text for name, text in call.request.query if text}, AuditFilter, strict=False
            )
        except msgspec.ValidationError as error:
            raise BadRequest(f"the query cannot be read: {error}") from error
        call.require(Attributes("list", GROUP, "auditentries", namespace=wanted.namespace))
        findings: dict[str, Findings] = {}

        async def ask(master: str) -> None:
            findings[master] = await (self._search_here(wanted) if master == self._me else self._ask(master, wanted))

        async with trio.open_nursery() as nursery:
            for master in (self._me, *self._others.names()):
                nursery.start_soon(ask, master)
        return json_response(merge(findings, wanted.limit))

    def service(self) -> RpcService:
        async def serve(_peer: RpcPeer, params: Any, stream: MessageStream) -> None:
            await stream.send(msgspec.json.encode(await self._search_here(msgspec.convert(params, AuditFilter))))

        return RpcService(streams={_SEARCH: serve}, roles=(MASTERS,))

    async def _search_here(self, wanted: AuditFilter) -> Findings:
        if self._destination == "off":
            return Findings(problem="it records no requests: its setting master.audit is off")
        if self._destination == "journal":
            return Findings(problem="it records in its journal: see `journalctl -u orchestr8-master` there")
        try:
            return await trio.to_thread.run_sync(search, self._folder, wanted, limiter=_SEARCHES)
        except OSError as error:
            return Findings(problem=f"its files cannot be read: {error.strerror}")

    async def _ask(self, master: str, wanted: AuditFilter) -> Findings:
        with trio.move_on_after(_ANSWER_SECONDS):
            try:
                async with self._others.open_stream(master, _SEARCH, msgspec.to_builtins(wanted)) as stream:
                    return msgspec.json.decode(await stream.receive(), type=Findings)
            except Forbidden:  # how a peer refuses a method that it has never heard of
                return Findings(problem="it runs an older version, which cannot be asked: read audit/audit.log there")
            except Orchestr8Error:
                pass  # it is down or cut off
        return Findings(problem="it does not answer")


def _pieces_from_the_end(folder: Path) -> Iterator[bytes]:
    """Yield whole lines, many at a time, from the end of the newest file to the beginning of the oldest."""
    for path in log_files(folder):
        try:
            file = path.open("rb")
        except FileNotFoundError:
            continue
        with file:
            end = file.seek(0, 2)
            while end > 0:
                start = file.seek(max(0, end - _PIECE_BYTES))
                piece = file.read(end - start)
                cut = piece.find(b"\n", 0, -1) + 1 if start else 0  # the rest of a line that begins in the next piece
                yield piece[cut:]
                end = start + cut


def _entry(line: bytes) -> AuditEntry | None:
    """Return the entry in a line, or None for any other line, such as one that a power cut tore."""
    try:
        return _entries.decode(line)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def _lost(line: bytes) -> int:
    try:
        return msgspec.json.decode(line, type=_Lost).lost
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return 0
