"""Tests of the CronJob controller: scheduling, missed runs, concurrency policies and history limits."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, controller_of, owner_reference
from orchestr8.api.validation.objects import validate_create
from orchestr8.api.workloads.jobs import CronJob, Job, JobCondition
from orchestr8.master.controllers.workloads.cronjob import decide
from orchestr8.master.controllers.workloads.job_status import deadline
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from tests.support.controllers.cluster import EPOCH, World

TICK = Key("CronJob", "default", "tick")
TEMPLATE = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "tick:1"}]}}
MINUTE = int(EPOCH.timestamp()) // 60


class Clockwork(World):
    """A CronJob that is due every five minutes. The world starts 16 min 40 s after ``EPOCH``, so minute 20 is first."""

    def __init__(self, **spec: Any) -> None:
        super().__init__()
        self.reported: list[str] = []
        template = {"metadata": {"labels": {"app": "tick"}}, "spec": {"template": TEMPLATE}}
        metadata = {"name": "tick", "namespace": "default"}
        spec = {"schedule": "*/5 * * * *", "jobTemplate": template, **spec}
        self.put(codec.from_builtins("CronJob", {"metadata": metadata, "spec": spec}))

    @property
    def cron_job(self) -> CronJob:
        cron_job: CronJob = self.get(CronJob, "tick")
        return cron_job

    def jobs(self) -> list[str]:
        """Return the scheduled time of each Job, in minutes since ``EPOCH``."""
        return [str(int(job.metadata.name.rpartition("-")[2]) - MINUTE) for job in self.list(Job)]

    def at(self, minute: float) -> Plan:
        self.seconds = minute * 60
        return self.look()

    def look(self) -> Plan:
        """Run the controller until there is nothing left to do, and return the last plan."""
        for _ in range(20):
            before = self.state.revision
            plan = self.step(decide, TICK)
            self.reported += [note.reason for note in plan.events]
            if self.state.revision == before:
                return plan
        raise AssertionError("the CronJob does not come to rest")

    def finish(self, minute: int, outcome: str = "Complete") -> None:
        job = self.get(Job, f"tick-{MINUTE + minute}")
        done = JobCondition(type=outcome, status="True", last_transition_time=self.now.wall)
        ended = self.now.wall if outcome == "Complete" else None
        self.change(job, status={"conditions": (done,), "completion_time": ended, "start_time": self.now.wall})
        self.look()


def test_job_is_created_at_each_scheduled_time() -> None:
    clockwork = Clockwork()
    plan = clockwork.look()
    assert clockwork.jobs() == [] and plan.wake_at == EPOCH + timedelta(minutes=20)
    plan = clockwork.at(20)
    assert clockwork.jobs() == ["20"] and plan.wake_at == EPOCH + timedelta(minutes=25)
    job = clockwork.get(Job, f"tick-{MINUTE + 20}")
    assert controller_of(job).uid == clockwork.cron_job.metadata.uid
    assert job.metadata.labels == {"app": "tick"}
    assert job.metadata.annotations == {"batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-01-01T00:20:00+00:00"}
    assert job.spec.selector.match_labels == {"batch.kubernetes.io/controller-uid": job.metadata.uid}
    assert validate_create(job) == ()
    status = clockwork.cron_job.status
    assert status.last_schedule_time == EPOCH + timedelta(minutes=20)
    assert [(each.kind, each.name, each.uid) for each in status.active] == [
        ("Job", job.metadata.name, job.metadata.uid)
    ]
    clockwork.at(24.9)
    assert clockwork.jobs() == ["20"]
    clockwork.finish(20)
    assert clockwork.cron_job.status.active == ()
    assert clockwork.cron_job.status.last_successful_time == clockwork.now.wall
    assert clockwork.reported == ["SuccessfulCreate", "SawCompletedJob"]


def test_run_is_not_repeated_after_job_deletion_or_a_clock_step_back() -> None:
    clockwork = Clockwork()
    clockwork.at(20.5)
    clockwork.remove(*clockwork.list(Job))
    for minute in (20.6, 19, 20, 24):
        clockwork.at(minute)
    assert clockwork.jobs() == [] and clockwork.reported == ["SuccessfulCreate", "MissingJob"]
    clockwork.at(25)
    assert clockwork.jobs() == ["25"]


def test_existing_job_with_the_same_name_is_left_alone() -> None:
    clockwork = Clockwork()
    clockwork.put(Job(metadata=ObjectMeta(name=f"tick-{MINUTE + 20}", namespace="default")))
    clockwork.at(20)
    assert len(clockwork.list(Job)) == 1 and clockwork.reported == ["FailedCreate"]
    assert clockwork.cron_job.status.active == ()


@pytest.mark.parametrize(
    ("deadline", "minute", "made", "reasons"),
    [
        (None, 42, ["40"], ["SuccessfulCreate"]),
        (None, 525, ["525"], ["TooManyMissedTimes", "SuccessfulCreate"]),
        (None, 515, ["515"], ["SuccessfulCreate"]),
        (180, 42, ["40"], ["SuccessfulCreate"]),
        (60, 42, [], []),
        (600, 1002, ["1000"], ["SuccessfulCreate"]),
    ],
)
def test_only_the_newest_missed_run_is_started(
    deadline: int | None, minute: int, made: list[str], reasons: list[str]
) -> None:
    clockwork = Clockwork(startingDeadlineSeconds=deadline)
    clockwork.at(minute)
    assert (clockwork.jobs(), clockwork.reported) == (made, reasons)


@pytest.mark.conformance("CronJob AllowConcurrent", "CronJob ForbidConcurrent", "CronJob ReplaceConcurrent")
@pytest.mark.parametrize(
    ("policy", "jobs", "after_the_end"),
    [("Allow", ["20", "25"], ["20", "25"]), ("Forbid", ["20"], ["20", "25"]), ("Replace", ["25"], ["25"])],
)
def test_concurrency_policy_handles_overlapping_runs(policy: str, jobs: list[str], after_the_end: list[str]) -> None:
    clockwork = Clockwork(concurrencyPolicy=policy)
    clockwork.at(20)
    clockwork.at(25)
    assert clockwork.jobs() == jobs
    assert len(clockwork.cron_job.status.active) == len(jobs)
    clockwork.seconds += 60
    if policy != "Replace":
        clockwork.finish(20)
    assert clockwork.jobs() == after_the_end
    assert "MissingJob" not in clockwork.reported


def test_manual_job_is_not_active_but_counts_towards_the_history_limit() -> None:
    clockwork = Clockwork(concurrencyPolicy="Forbid", successfulJobsHistoryLimit=0)
    owner = owner_reference(clockwork.cron_job)
    metadata = ObjectMeta(
        name="by-hand-1",
        namespace="default",
        owner_references=(owner,),
        annotations={"cronjob.kubernetes.io/instantiate": "manual"},
    )
    by_hand = clockwork.put(Job(metadata=metadata, spec=clockwork.cron_job.spec.job_template.spec))
    clockwork.at(20)
    assert len(clockwork.list(Job)) == 2 and len(clockwork.cron_job.status.active) == 1
    done = JobCondition(type="Complete", status="True")
    clockwork.change(by_hand, status={"conditions": (done,), "completion_time": clockwork.now.wall})
    clockwork.look()
    assert clockwork.jobs() == ["20"]


def test_history_limits_prune_finished_jobs() -> None:
    clockwork = Clockwork(successfulJobsHistoryLimit=2, failedJobsHistoryLimit=1)
    for minute, outcome in ((20, "Complete"), (25, "Failed"), (30, "Complete"), (35, "Failed"), (40, "Complete")):
        clockwork.at(minute)
        clockwork.finish(minute, outcome)
    assert clockwork.jobs() == ["30", "35", "40"]


@pytest.mark.conformance("CronJob Suspend")
def test_suspended_cron_job_starts_the_last_missed_run_on_resume() -> None:
    clockwork = Clockwork(suspend=True)
    assert clockwork.at(33).wake_at is None
    assert clockwork.jobs() == []
    clockwork.change(clockwork.cron_job, spec={"suspend": False})
    clockwork.look()
    assert clockwork.jobs() == ["30"]


def test_schedule_uses_the_time_zone() -> None:
    clockwork = Clockwork(schedule="30 6 * * *", timeZone="Asia/Kolkata")
    assert clockwork.look().wake_at == EPOCH + timedelta(hours=1)
    clockwork.at(60)
    (job,) = clockwork.list(Job)
    assert "2026-01-01T06:30:00+05:30" in job.metadata.annotations.values()


def test_unknown_time_zone_is_reported() -> None:
    clockwork = Clockwork()
    clockwork.change(clockwork.cron_job, spec={"time_zone": "Mars/Olympus"})
    assert clockwork.at(20).wake_at is None
    assert clockwork.reported == ["InvalidSchedule"] and clockwork.jobs() == []


def test_huge_deadlines_never_expire() -> None:
    job = {"spec": {"template": TEMPLATE, "activeDeadlineSeconds": 2**62}}
    clockwork = Clockwork(startingDeadlineSeconds=2**62, jobTemplate=job)
    clockwork.at(20)
    clockwork.finish(20)
    assert deadline(clockwork.list(Job)[0]) > EPOCH + timedelta(days=60 * 365)


def test_job_with_an_invalid_label_is_not_created() -> None:
    clockwork = Clockwork(jobTemplate={"metadata": {"labels": {"chart": "a-1+2"}}, "spec": {"template": TEMPLATE}})
    (event,) = clockwork.at(20).events
    assert not clockwork.jobs() and event.reason == "FailedCreate" and '"a-1+2"' in event.message


def test_runs_continue_after_a_clock_that_was_ahead_is_corrected() -> None:
    clockwork = Clockwork(successfulJobsHistoryLimit=1)
    clockwork.at(620)
    clockwork.finish(620)
    assert clockwork.at(22).wake_at == EPOCH + timedelta(minutes=25) and clockwork.jobs() == ["620"]
    clockwork.at(25)
    clockwork.finish(25)
    assert clockwork.jobs() == ["25"] and clockwork.cron_job.status.last_successful_time == clockwork.now.wall
