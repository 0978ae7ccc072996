"""Remove the records of a site's outage once it answers."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from orchestr8.api.operation import Operation
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.objects import status_step
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.application_members import all_applications
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.store.view import View


async def end_outage(deps: FeatureDeps, namespace: str, host: str, keep: Operation | None = None) -> None:
    """Remove the outage from the operations, except from ``keep``. Without that one, the failed checks go too."""

    def remove(view: View) -> TransactionStep | None:
        for each in operations_in(view, namespace):
            others = tuple(down for down in each.status.outages if down.host != host)
            if others != each.status.outages and (keep is None or each.name != keep.name):
                return status_step(view, each, deps.clock.now(), outages=others)
        return None

    if keep is None:
        await propose_steps(deps, partial(_forget_failures, namespace, host))
    while remove(deps.store.view()) is not None:
        await propose_steps(deps, remove)


def _forget_failures(namespace: str, host: str, view: View) -> TransactionStep | None:
    for app in (each for each in all_applications(view) if each.obj.metadata.namespace == namespace):
        others = tuple(each for each in app.status.site_failures if each.host != host)
        if others != app.status.site_failures:
            changed = app.with_status(replace(app.status, site_failures=others))
            return TransactionStep((unchanged(app.obj),), (put(changed.obj),))
    return None
