"""Watch the sites that an operation has left down, and remove each record from its Operation once the site answers."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import trio

from orchestr8.api.operation import Operation
from orchestr8.applications.site_check import is_answer
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.ingress.site_probe import probe_site
from orchestr8.master.operations.objects import status_step
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.store.view import View

_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 5.0, 60.0
_PAUSE_GROWTH = 1.05  # an application may send an email for each error


def outage_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    sites = ((each.namespace, down.host) for each in operations_in(deps.store.view()) for down in each.status.outages)
    for namespace, host in dict.fromkeys(sites):
        yield LeaderJob((namespace, host), partial(_watch, deps, namespace, host), namespace)


async def _watch(deps: FeatureDeps, namespace: str, host: str, job: StartedJob) -> None:
    seconds = _FIRST_PAUSE_SECONDS
    while (result := await probe_site(deps, namespace, host)) is not None and not is_answer(result):
        await trio.sleep(seconds)
        seconds = min(seconds * _PAUSE_GROWTH, _LONGEST_PAUSE_SECONDS)
    await end_outage(deps, namespace, host)


async def end_outage(deps: FeatureDeps, namespace: str, host: str, keep: Operation | None = None) -> None:
    """Remove the records of a site's outage, except from the operation ``keep``."""

    def remove(view: View) -> TransactionStep | None:
        for each in operations_in(view, namespace):
            others = tuple(down for down in each.status.outages if down.host != host)
            if others != each.status.outages and (keep is None or each.name != keep.name):
                return status_step(view, each, deps.clock.now(), outages=others)
        return None

    while remove(deps.store.view()) is not None:
        await propose_steps(deps, remove)
