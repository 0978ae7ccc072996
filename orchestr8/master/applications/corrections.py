"""Let a newer release replace one that is failing to roll out, unless that could interrupt a migration.

The failing release gives up by itself, and is undone as after its timeout. Only its waits for pods and for the site do
so, and never the wait for its release command.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.operation import RELEASE, REWIND
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.applications.objects import DATABASE_URL
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.application_members import find_application

FAILING_SECONDS = 5.0  # from then on, a rollback cancels the release
REPLACE_SECONDS = 10.0
SITE_SECONDS = 20.0  # a first certificate or proxy takes a while
_SILENT_SECONDS_MIN, _SILENT_SECONDS_MAX = 20.0, 120.0


def find_correction(session: ReleaseSession) -> str:
    """Return the name of a newer release, rewind or edit that waits for this one, or ""."""
    own = session.run.operation
    for each in unfinished_requests(session.view, own.namespace):
        is_for_same = each.spec.type in (RELEASE, REWIND) and each.spec.target.rpartition("/")[2] == session.name
        if is_for_same and each.status.arrival > own.status.arrival and not each.spec.cancel:
            return f"operation {each.name}"
    app = find_application(session.view, own.namespace, session.name)
    return "an edit of the application" if app and app.has_new_spec and app.status.writer else ""


def replaced(failure: str, correction: str) -> OperationFailed:
    return OperationFailed(f"{failure.rstrip('.')}. The release was replaced by {correction}")


def has_data(spec: PodSpec) -> bool:
    """Return whether the pod has a claim or a managed database."""
    sources = (each.value_from for container in spec.containers for each in container.env)
    return any(each.persistent_volume_claim for each in spec.volumes) or any(
        each and each.secret_key_ref and each.secret_key_ref.key == DATABASE_URL for each in sources
    )


def is_in_first_start(pod: Pod) -> bool:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return any(each.state and each.state.running and not (each.ready or each.restart_count) for each in statuses)


def silent_start_seconds(earlier_pods: Iterable[Pod]) -> float:
    """Return how long a pod may start without any sign of a fault: twice as long as the earlier pods have needed."""
    seconds = [_SILENT_SECONDS_MIN]
    for pod in (each for each in earlier_pods if each.is_ready):
        ready = find_condition(pod, "Ready")
        for running in (each.state.running for each in pod.status.container_statuses if each.state):
            if ready and ready.last_transition_time and running and running.started_at:
                seconds.append(2 * (ready.last_transition_time - running.started_at).total_seconds())
    return min(max(seconds), _SILENT_SECONDS_MAX)
