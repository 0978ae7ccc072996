"""Search the audit logs of all masters and merge the results, for /orchestr8/v1/audit.

Each master logs only the requests that it served. It reads its files backwards, up to a byte limit per request, and
reports how far back it got. The caller needs ``list`` permission on ``auditentries`` in the orchestr8 API group, either
cluster-wide or in the queried namespace.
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
from orchestr8.api.well_known import GROUP
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error
from orchestr8.master.apiserver.audit import AuditEntry, recorded_resource
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.threads import ThreadPool
from orchestr8.master.apiserver.messages import HttpError, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.audit.log import log_files
from orchestr8.master.state.protocols import MasterStreams
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.store.view import View

_TIMEOUT_SECONDS = 10.0
_CHUNK_BYTES = 256 * limits.KIB
_TOKEN_USERS = "system:serviceaccount:orchestr8-users:"  # the dashboard shows its users without this prefix
_OWN_RESOURCES = {
    **dict.fromkeys(("app", "apps", "application", "applications"), "applications"),
    **dict.fromkeys(("database", "databases"), "databases"),
}
_SEARCHES = ThreadPool(1)
_Time = Annotated[dt.datetime, msgspec.Meta(tz=True)]
_entries = msgspec.json.Decoder(AuditEntry)


class AuditFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Criteria for audit entries. ``resource`` also matches subresources and may omit the API group."""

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
        resource, users = entry.resource.partition("/")[0], (entry.user, entry.by)
        # A release of an application or a database writes the Deployment with the same name.
        is_release = self.name != "" and self.resource in _OWN_RESOURCES and resource == "deployments.apps"
        return (
            self.user in ("", *users, *(each.removeprefix(_TOKEN_USERS) for each in users))
            and self.verb in ("", entry.verb)
            and (is_release or self.resource in ("", entry.resource, resource, resource.partition(".")[0]))
            and self.namespace in ("", entry.namespace)
            and self.name in ("", entry.name)
            and (not self.failed or entry.code >= 400)
            and (self.since is None or entry.time >= self.since)
            and (self.before is None or entry.time < self.before)
        )


def _with_recorded_names(criteria: AuditFilter) -> AuditFilter:
    """Accept the names that the other pages and commands show: a kind in any form, and NAMESPACE/NAME."""
    kind, slash, subresource = criteria.resource.strip().partition("/")
    resource = _OWN_RESOURCES.get(kind.lower()) or recorded_resource(kind)
    namespace, _, name = criteria.name.strip().rpartition("/")
    return msgspec.structs.replace(
        criteria,
        user=criteria.user.strip(),
        resource=resource + slash + subresource,
        namespace=namespace or criteria.namespace,
        name=name,
    )


def _without_earlier_namespaces(criteria: AuditFilter, view: View) -> AuditFilter:
    """A Role does not extend to the entries of a deleted namespace with the same name."""
    stored = view.stored("Namespace", "", criteria.namespace)
    if stored is None or (created_at := stored.obj.metadata.creation_timestamp) is None:
        return criteria
    return msgspec.structs.replace(criteria, since=max(criteria.since or created_at, created_at))


class AuditSearchResult(msgspec.Struct, frozen=True, kw_only=True):
    """One master's search results, newest first.

    There may be more matches before ``reached``. ``lost`` counts the requests that the master failed to log during the
    searched period.
    """

    entries: list[AuditEntry] = []
    reached: dt.datetime | None = None
    lost: int = 0
    problem: str = ""


AUDIT_SEARCH = RpcStream[AuditFilter, None, bytes]("audit.search", MASTERS)  # JSON of an AuditSearchResult


class _Lost(msgspec.Struct, frozen=True):
    lost: int


def search(directory: Path, criteria: AuditFilter, at_most_bytes: int = limits.AUDIT_SEARCH_BYTES) -> AuditSearchResult:
    """Search this master's log files. Blocks, and may raise OSError."""
    found: dict[str, AuditEntry] = {}  # keyed by id: rotation during the search can show a file twice
    lost = searched_bytes = 0
    resource = "" if criteria.resource in _OWN_RESOURCES else criteria.resource
    texts = (criteria.user, criteria.verb, resource, criteria.namespace, criteria.name)
    needle = msgspec.json.encode(max(texts, key=len))[1:-1]  # lines without this text are skipped without decoding
    for chunk in _read_chunks_backwards(directory):
        lines = chunk.splitlines()
        first = next(filter(None, map(_parse_entry, lines)), None)
        if first is not None and criteria.before is not None and first.time >= criteria.before:
            continue
        for line in reversed(lines):
            if line.startswith(b'{"lost"'):
                lost += _parse_lost_count(line)
            elif needle in line and (entry := _parse_entry(line)) is not None and criteria.accepts(entry):
                if len(found) == criteria.limit:
                    return AuditSearchResult(
                        entries=[*found.values()], reached=min(e.time for e in found.values()), lost=lost
                    )
                found[entry.id] = entry
        searched_bytes += len(chunk)
        if first is not None and criteria.since is not None and first.time < criteria.since:
            break
        if first is not None and searched_bytes >= at_most_bytes:
            return AuditSearchResult(entries=[*found.values()], reached=first.time, lost=lost)
    return AuditSearchResult(entries=[*found.values()], lost=lost)


def merge(findings: dict[str, AuditSearchResult], limit: int) -> dict[str, Any]:
    """Merge the results, back to the time that every master has reached, and say where to continue. Pure."""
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
    """Handler for audit searches by users and other masters. ``destination`` is the ``master.audit`` setting."""

    def __init__(self, me: str, destination: str, directory: Path, others: MasterStreams) -> None:
        self._me = me
        self._destination = destination
        self._directory = directory
        self._others = others

    async def answer(self, deps: FeatureDeps, call: Call) -> Response:
        if call.rest:
            raise NotFound("the audit log has no subpaths: filter it with query parameters")
        if call.request.method not in ("GET", "HEAD"):
            raise HttpError(405, "MethodNotAllowed", "the audit log is read-only")
        try:
            criteria = msgspec.convert(
                {name: text for name, text in call.request.query if text}, AuditFilter, strict=False
            )
        except msgspec.ValidationError as error:
            raise BadRequest(f"invalid query: {error}") from error
        criteria = _with_recorded_names(criteria)
        call.require(Attributes("list", GROUP, "auditentries", namespace=criteria.namespace))
        if not call.may(Attributes("list", GROUP, "auditentries")):
            criteria = _without_earlier_namespaces(criteria, deps.store.view())
        findings: dict[str, AuditSearchResult] = {}

        async def search_master(master: str) -> None:
            findings[master] = await (
                self._search_local(criteria) if master == self._me else self._search_remote(master, criteria)
            )

        async with trio.open_nursery() as nursery:
            for master in (self._me, *self._others.names()):
                nursery.start_soon(search_master, master)
        return json_response(merge(findings, criteria.limit))

    def service(self) -> RpcService:
        async def serve(params: AuditFilter) -> bytes:
            return msgspec.json.encode(await self._search_local(params))

        return RpcService(AUDIT_SEARCH.answered_by(serve))

    async def _search_local(self, criteria: AuditFilter) -> AuditSearchResult:
        if self._destination == "off":
            return AuditSearchResult(problem="audit logging is disabled (master.audit is off)")
        if self._destination == "journal":
            return AuditSearchResult(
                problem="it logs to the journal: run `journalctl -u orchestr8-master` on that host"
            )
        try:
            return await _SEARCHES.run(lambda: search(self._directory, criteria))
        except OSError as error:
            return AuditSearchResult(problem=f"cannot read its log files: {error.strerror}")

    async def _search_remote(self, master: str, criteria: AuditFilter) -> AuditSearchResult:
        with trio.move_on_after(_TIMEOUT_SECONDS):
            try:
                async with AUDIT_SEARCH.open_on(self._others, master, criteria) as stream:
                    return msgspec.json.decode(await stream.receive(), type=AuditSearchResult)
            except Orchestr8Error:
                pass  # the master is down or partitioned
        return AuditSearchResult(problem="it is not responding")


def _read_chunks_backwards(directory: Path) -> Iterator[bytes]:
    """Yield chunks of complete lines, from the end of the newest file to the start of the oldest."""
    for path in log_files(directory):
        try:
            file = path.open("rb")
        except FileNotFoundError:
            continue
        with file:
            end = file.seek(0, 2)
            while end > 0:
                start = file.seek(max(0, end - _CHUNK_BYTES))
                chunk = file.read(end - start)
                # skip the tail of a line that starts in the next chunk
                cut = chunk.find(b"\n", 0, -1) + 1 if start else 0
                yield chunk[cut:]
                end = start + cut


def _parse_entry(line: bytes) -> AuditEntry | None:
    """Decode an entry. Return None for any other line, such as one truncated by a power failure."""
    try:
        return _entries.decode(line)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def _parse_lost_count(line: bytes) -> int:
    try:
        return msgspec.json.decode(line, type=_Lost).lost
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return 0
