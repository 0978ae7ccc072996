"""Watch a site after a release, and undo the release if the error rate rises.

The watch is an operation of its own, which holds nothing until its verdict, so it delays no fix and no rollback.
"""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.network.site_traffic import ERRORS, REQUESTS, add_rows
from orchestr8.api.operation import NOTE, RESULT, SUCCEEDED, WATCH, OperationSpec
from orchestr8.applications.names import digest
from orchestr8.master.access.operation_requests import sealed
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pods import find_workload
from orchestr8.master.applications.record import ReleaseRecord, store_record
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.undo import repair_command
from orchestr8.master.ingress.traffic.error_rate import earlier_share, has_risen
from orchestr8.master.ingress.traffic.gathering import gather_traffic, proxy_nodes, sites_params
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.operations.route import new_operation
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.util.clock import past_time

_POLL_SECONDS, _READ_SECONDS = 10.0, 5.0
_EARLIER_MINUTES, _RECENT_MINUTES = 30, 5


async def read_earlier_share(session: ReleaseSession, record: ReleaseRecord) -> float | None:
    """Return the share of requests that fail before a release, or None if the release is not to be watched."""
    if not (
        record.ingress and record.was_available and record.changes_pods and _observe(session).updates.watch_seconds
    ):
        return None
    if (share := earlier_share(await _read_minutes(session, record, _EARLIER_MINUTES))) is None:
        session.run.print(NOTE, "This release will not be watched, because the site has had too few requests.")
    return share


def watch_step(session: ReleaseSession, record: ReleaseRecord) -> TransactionStep | None:
    """Return the step that starts the watch of a successful release."""
    if record.error_share is None:
        return None
    deps = session.deps
    view = session.view
    release = session.run.operation.spec
    spec = OperationSpec(WATCH, release.target, release.parameters)
    watch = new_operation(deps, view, session.identity, session.namespace, spec)
    text = conceal(view, (record, _templates_digest(session, record)), deps.names.uid(), compress=True)
    session.run.print(NOTE, f"Operation {watch.name} undoes this release if the site's error rate rises.")
    return TransactionStep((unchanged(watch.obj),), (put(sealed(view, watch.with_status(state=text)).obj),))


async def perform_watch(run: OperationRun) -> None:
    """The verdict is stored as the result, from which on the operation declares what a release does."""
    if not run.is_committed:
        session = ReleaseSession(run)
        record, templates = reveal(session.view, run.state(str), tuple[ReleaseRecord, str])
        if verdict := run.operation.status.result or await _wait_for_verdict(session, record, templates):
            await run.write(result=verdict)
            while step := await run.try_acquire():
                await session.pause(step, 1.0)
        if not verdict or _is_superseded(session, record, templates):
            await run.succeed(None)
            return
        if not record.breaks_previous:  # the commit leads to the undo
            await store_record(session, record)
    raise OperationFailed(*run.operation.status.result)


async def _wait_for_verdict(session: ReleaseSession, record: ReleaseRecord, templates: str) -> tuple[str, str] | None:
    """Return the message and the hint of a failure. The errors must continue, so that one burst undoes nothing."""
    earlier, errors_before = record.error_share or 0.0, None
    while _observe(session).unfinished or not _is_superseded(session, record, templates):
        now = session.deps.clock.now()
        began = past_time(session.run.operation.obj.metadata.creation_timestamp, now).timestamp()
        minutes = max(1, min(int(now.timestamp() // 60 - began // 60) + 1, _RECENT_MINUTES))
        counts = add_rows(await _read_minutes(session, record, minutes))
        seen = _observe(session)
        figures = f"{counts[ERRORS]} of the last {counts[REQUESTS]} requests failed, and {earlier:.0%} before it"
        databases = (each for each in seen.databases if (each.kind, each.metadata.name) not in record.restarted)
        is_blamed = has_risen(counts, earlier) and all(each.status.available_replicas for each in databases)
        if is_blamed and errors_before is not None and counts[ERRORS] > errors_before:
            hint = await repair_command(session, record) if seen.claims else ""
            kept = ", and the release stays, because the old one fails on this data" * record.breaks_previous
            return f"the error rate rose after the release: {figures}. No data was rolled back{kept}", hint
        if now.timestamp() >= began + (seen.updates.watch_seconds or 0):
            session.run.print(RESULT, f"The release stays: {figures}.")
            break
        errors_before = counts[ERRORS] if is_blamed else None
        await session.pause("watching the error rate", _POLL_SECONDS)
    return None


async def _read_minutes(session: ReleaseSession, record: ReleaseRecord, minutes: int) -> list[list[int]]:
    """Return the counts of the application's site in each of the last minutes, oldest first."""
    view, deps = session.view, session.deps
    params = sites_params(view, session.namespace, deps.clock.now().timestamp(), minutes, 1)
    traffic = await gather_traffic(deps.sessions, proxy_nodes(view), params, _READ_SECONDS)
    sites = [rows for site, rows in traffic.sites.items() if record.ingress in site.service_names]  # they share a name
    return [add_rows(rows[minute] for rows in sites if minute in rows) for minute in range(minutes)]


def _is_superseded(session: ReleaseSession, record: ReleaseRecord, templates: str) -> bool:
    later = (each for each in _observe(session).releases if each.status.arrival > session.run.operation.status.arrival)
    return templates != _templates_digest(session, record) or any(each.status.phase == SUCCEEDED for each in later)


def _templates_digest(session: ReleaseSession, record: ReleaseRecord) -> str:
    keys = (key for key in (("Deployment", record.main), *record.restarted) if key[0] != "Job")
    found = (find_workload(session.view, session.namespace, key) for key in keys)
    return digest([codec.to_builtins(each.spec.template) for each in found if each])


def _observe(session: ReleaseSession) -> ObservedApplication:
    return ObservedApplication(session.view, session.namespace, session.name)
