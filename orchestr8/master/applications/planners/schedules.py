"""Put the steps of a release in order, for each kind of source. Pure.

The steps depend only on the request and the record, so every leader chooses the same ones.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from orchestr8.applications.plan import ObjectKey, ReleasePlan
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.state import Checkpoint, ReleaseStage, ReleaseStep
from orchestr8.master.applications.steps.completion import (
    ForgetImports,
    MarkPreviousBroken,
    RemoveLeftovers,
    UpdateFollowers,
    WarnAboutStaleImages,
)
from orchestr8.master.applications.steps.databases import RestartClients, WaitForDatabases, WarnAboutBackups
from orchestr8.master.applications.steps.migration import (
    BackUpClaims,
    RefreshPrevious,
    RemoveCommand,
    RestoreClaims,
    StartCommand,
    StopDeployment,
    TakeRestorePoint,
    WaitForCommand,
)
from orchestr8.master.applications.steps.sites import (
    CheckSite,
    PrintAddress,
    WaitForServiceRules,
    WriteSite,
    WriteSiteEarly,
)
from orchestr8.master.applications.steps.workloads import (
    RemoveObjects,
    ReportRollout,
    RetryFailedPods,
    StartStopped,
    WaitForDependencies,
    WaitForWorkload,
    WriteShared,
    WriteWorkload,
)


def container_steps(request: ReleaseRequest, record: ReleaseRecord) -> list[ReleaseStep]:
    edit = request.application.edit
    names = [record.main, *(each.name for each in (edit.workers if edit else ()))]
    titles = {("Deployment", name): name for name in names}
    return [
        *_save_data(record),
        Checkpoint(ReleaseStage.SNAPSHOTTED),
        WriteShared(),
        *_only_if(record.runs_command, WaitForDatabases(), StartCommand()),
        Checkpoint(ReleaseStage.COMMAND_STARTED),
        *_only_if(record.runs_command, WaitForCommand()),
        RefreshPrevious(),
        Checkpoint(ReleaseStage.COMMAND_SUCCEEDED),
        *_only_if(record.runs_command, RemoveCommand()),
        WriteShared(),  # a record of version 0.2 reaches this stage without them
        *(step for key in titles for step in _write_workload(record, key)),
        WriteSiteEarly(),
        Checkpoint(ReleaseStage.WRITTEN),
        *_roll_out(titles),
        *_only_if(record.changes_pods or record.stops_pods, WaitForServiceRules()),
        CheckSite("name a page that shows its health with --health-path"),
        PrintAddress(),
        Checkpoint(ReleaseStage.CHECKED),
        UpdateFollowers(),
        WarnAboutStaleImages(),
        *_only_if(edit, RemoveLeftovers()),
        *_only_if(record.breaks_previous, MarkPreviousBroken()),
    ]


def database_steps(record: ReleaseRecord) -> list[ReleaseStep]:
    titles = {("Deployment", each.name): each.name for each in record.databases}
    return [
        *_save_data(record),
        Checkpoint(ReleaseStage.SNAPSHOTTED),
        WriteShared(),
        Checkpoint(ReleaseStage.COMMAND_STARTED),
        Checkpoint(ReleaseStage.COMMAND_SUCCEEDED),
        *(step for key in titles for step in _write_workload(record, key)),
        Checkpoint(ReleaseStage.WRITTEN),
        *_roll_out(titles),
        *_announce_databases(record, warned=titles.values()),
        Checkpoint(ReleaseStage.CHECKED),
    ]


def project_steps(
    plan: ReleasePlan, record: ReleaseRecord, *, retries_pods: bool, is_preview: bool
) -> list[ReleaseStep]:
    """Admission refuses other clients' changes to a project, so the previous version is not read again.

    The site is written last, because it may move to a service that is not ready before.
    """
    services = {each.key: each for each in plan.workloads}
    titles = {("Deployment", each.name): each.name for each in record.databases}
    titles |= {key: each.title for key, each in services.items()}
    prerequisites = plan.prerequisite_keys()
    needed = [key for key in titles if key in prerequisites]
    first = needed if record.runs_command else []

    def wait_for_dependencies(key: ObjectKey) -> Sequence[ReleaseStep]:
        return [WaitForDependencies(services[key])] if key in services and services[key].depends_on else []

    def start(keys: Iterable[ObjectKey]) -> Iterator[ReleaseStep]:
        for key in keys:
            # The old pods of a prerequisite must not get the requests that are held meanwhile.
            is_stopped = record.breaks_previous and key == plan.main_key
            yield from wait_for_dependencies(key)
            yield from _only_if(is_stopped, *map(WaitForWorkload, needed))
            if key in services and services[key].replaces:
                yield RemoveObjects(services[key].replaces)
            yield from _write_workload(record, key, retries_pods=retries_pods)
            yield from _only_if(is_stopped, StartStopped())

    # A project warns about a database only once, and its previews never.
    warned = () if is_preview else [name for kind, name in record.created if kind == "Deployment"]
    return [
        *_save_data(record),
        Checkpoint(ReleaseStage.SNAPSHOTTED),
        *_only_if(plan.stopped, RemoveObjects(plan.stopped)),
        WriteShared(),
        *start(first),
        *_only_if(record.runs_command, *wait_for_dependencies(plan.main_key), WaitForDatabases(), StartCommand()),
        Checkpoint(ReleaseStage.COMMAND_STARTED),
        *_only_if(record.runs_command, WaitForCommand()),
        Checkpoint(ReleaseStage.COMMAND_SUCCEEDED),
        *_only_if(record.runs_command, RemoveCommand()),
        *start(key for key in titles if key not in first),
        Checkpoint(ReleaseStage.WRITTEN),
        *_roll_out(titles),
        *_announce_databases(record, warned),
        *_only_if(record.changes_pods or record.stops_pods, WaitForServiceRules()),
        CheckSite("give it a `healthcheck`", plan.other_sites),
        Checkpoint(ReleaseStage.CHECKED),
        *_only_if(record.main, UpdateFollowers()),
        *_only_if(plan.leftovers, RemoveObjects(plan.leftovers)),
        *_only_if(record.breaks_previous, MarkPreviousBroken()),
        *_only_if(record.outdated_imports, ForgetImports(record.outdated_imports)),
    ]


def _save_data(record: ReleaseRecord) -> Iterator[ReleaseStep]:
    if record.restore_point:  # a backup takes long, so the old pod serves meanwhile
        yield BackUpClaims()
    if record.restored:  # the restore point must have this data
        yield RestoreClaims(record.restored)
    if record.stops_pods:
        yield StopDeployment(record.main)
    if record.restore_point:
        yield TakeRestorePoint(record.restore_point)


def _write_workload(record: ReleaseRecord, key: ObjectKey, *, retries_pods: bool = True) -> Iterator[ReleaseStep]:
    if key not in record.restarted:
        yield from _only_if(retries_pods, RetryFailedPods(key))
    elif key[0] == "Job":  # it may be a migration
        yield WaitForDatabases()
    yield WriteWorkload(key)


def _roll_out(titles: dict[ObjectKey, str]) -> list[ReleaseStep]:
    """A workload may crash while a later one starts, so the earlier ones are checked again."""
    keys = list(titles)
    return [*map(WaitForWorkload, (*keys, *keys[:-1])), WriteSite(), ReportRollout(titles)]


def _announce_databases(record: ReleaseRecord, warned: Collection[str]) -> Iterator[ReleaseStep]:
    for each in record.databases:
        yield from _only_if(("Secret", each.name) in record.created, RestartClients(each.name))
        yield from _only_if(each.name in warned, WarnAboutBackups(each.name))


def _only_if(condition: object, *steps: ReleaseStep) -> Sequence[ReleaseStep]:
    return steps if condition else ()
