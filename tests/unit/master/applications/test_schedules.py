"""The steps and undo steps that the planners choose."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.applications.databases.objects import DatabaseRequest
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.plan import COMPLETED, Dependency, PlannedWorkload, ReleasePlan, Removal, object_key
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.master.applications.planners.schedules import container_steps, database_steps, project_steps
from orchestr8.master.applications.planners.undo_schedules import (
    compose_up_undo_steps,
    container_undo_steps,
    project_undo_steps,
)
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.state import ReleaseStage


def document(kind, name, **spec):
    return {"kind": kind, "metadata": {"name": name, "uid": f"uid-{name}"}, "spec": spec}


WEB, JOB = document("Deployment", "web", replicas=2), document("Job", "migrate")
CACHE = document("Deployment", "cache", replicas=1)
APP = DeployOptions(name="web", image="web:2")
CONTAINER = ReleaseRecord(
    random="",
    main="web",
    ingress="web",
    previous=[document("PersistentVolumeClaim", "data"), WEB, document("Service", "web"), document("Ingress", "web")],
    restarted=[object_key(WEB)],
    restore_point=PlannedRestorePoint(object_key(WEB), "web:2"),
    changes_pods=True,
    runs_command=True,
    stops_pods=True,
    was_available=True,
    is_new_site=False,
    planned_at=dt.datetime(2027, 1, 1, tzinfo=dt.UTC),
)
PLAN = ReleasePlan(
    main="web",
    workloads=[
        PlannedWorkload(title="cache", objects=[CACHE]),
        PlannedWorkload(
            title="migrate",
            objects=[JOB],
            depends_on=[Dependency("db", ("Deployment", "db"))],
            replaces=[Removal.of(JOB)],
        ),
        PlannedWorkload(
            title="web", objects=[WEB], depends_on=[Dependency("migrate", object_key(JOB), condition=COMPLETED)]
        ),
    ],
    applied=frozenset(map(object_key, (CACHE, JOB, WEB))),
)
PROJECT = replace(
    CONTAINER,
    project=PLAN,
    databases=[DatabaseRequest(name="db", engine="postgres")],
    previous=[JOB, WEB],
    created=[object_key(CACHE), object_key(JOB)],
    restarted=list(map(object_key, (CACHE, JOB, WEB))),
)


def container(record=CONTAINER):
    return container_steps(ReleaseRequest(application=APP), record)


def project(record=PROJECT):
    return project_steps(PLAN, record, retries_pods=True, is_preview=False)


def described(steps):
    return [each.describe() for each in steps]


def test_container_stops_after_its_backups_and_before_its_restore_point():
    assert described(container())[:7] == [
        "back up the claims that have no snapshots",
        "stop deployment/web",
        "take a restore point",
        "checkpoint: snapshotted",
        "write the shared objects",
        "wait for the databases that are starting",
        "start the release command",
    ]


def test_project_starts_only_the_prerequisites_before_its_command():
    lines = [each for each in described(project()) if each.startswith(("write", "delete", "start"))]
    assert lines == [
        "write the shared objects",
        "write deployment/db",
        "delete job/migrate",
        "write job/migrate",
        "start the release command",
        "write deployment/cache",
        "write deployment/web",
        "write the site",
    ]


@pytest.mark.parametrize("stage", ReleaseStage)
@pytest.mark.parametrize(
    ("record", "schedule"), [(CONTAINER, container), (PROJECT, project), (PROJECT, database_steps)]
)
def test_every_schedule_resumes_at_every_stored_stage(record, schedule, stage):
    stored = replace(record, stage=stage)
    state = stored.to_state(schedule(stored))
    assert state.stage == stage and stored.with_progress(state) == stored


START = "start deployment/web"
BEGIN = ["stop if another client has changed deployment/web", "announce the undo"]
RESTORE = ["restore deployment/web", "remove the added ports of service/web", "restore the host names of ingress/web"]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"stage": ReleaseStage.COMMAND_STARTED}, [START, *BEGIN, "wait for the previous version"]),
        ({"stops_pods": False}, [*BEGIN, "say whether the untouched version runs"]),
        ({"stage": ReleaseStage.COMMAND_SUCCEEDED}, [*BEGIN, *RESTORE, "wait for the previous version"]),
        ({"stage": ReleaseStage.COMMAND_SUCCEEDED, "was_available": False}, [START, *BEGIN, *RESTORE]),
        ({"stage": ReleaseStage.WRITTEN, "was_available": False}, [START]),
        ({"stage": ReleaseStage.WRITTEN, "previous": []}, []),
    ],
    ids=["stopped", "untouched", "written", "never served", "never served, may still start", "taken over"],
)
def test_undo_of_a_container(changes, expected):
    record = replace(CONTAINER, **changes)
    assert described(container_undo_steps(APP, record.to_state(container(record)))) == expected


def test_undo_of_a_project_deletes_new_objects_before_it_brings_back_those_that_they_replaced():
    state = replace(PROJECT, stage=ReleaseStage.SNAPSHOTTED).to_state(project())
    assert described(project_undo_steps(APP, PLAN, state, PLAN.applied)) == [
        "announce the undo",
        "delete deployment/cache, job/migrate",
        "create job/migrate again",
        "restore job/migrate",
        "restore deployment/web",
        "wait for the previous services",
    ]
    assert described(compose_up_undo_steps(state)) == [START, 'say "As in Docker, nothing was undone"']
