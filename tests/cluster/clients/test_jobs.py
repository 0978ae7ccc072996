"""Tests of Jobs and CronJobs with kubectl on real nodes."""

from __future__ import annotations

import json

import pytest

from tests.cluster.clients.objects import IMAGE, Object
from tests.cluster.clients.programs import Program

_DONE = ("--for=condition=complete", "--timeout=50s")


def _template(script: str) -> Object:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    return {"spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]}}


@pytest.mark.conformance("Ensure Pods of an Indexed Job get a unique index.")
def test_indexed_job_runs_each_index_once(kubectl: Program, cli: Program) -> None:
    spec = {
        "completions": 3,
        "parallelism": 3,
        "completionMode": "Indexed",
        "template": _template("echo $JOB_COMPLETION_INDEX on $(hostname)"),
    }
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "sum"}, "spec": spec}
    kubectl("apply", "-f", "-", stdin=json.dumps(job))
    kubectl("wait", "job/sum", *_DONE)
    assert kubectl.out("get", "job", "sum", "-o", "jsonpath={.status.completedIndexes}") == "0-2"
    printed = kubectl.out("logs", "-l", "job-name=sum", "--tail=-1").splitlines()
    assert sorted(printed) == ["0 on sum-0", "1 on sum-1", "2 on sum-2"]
    assert "0 on sum-0" in cli.out("logs", "job/sum")
    assert "0 Active (0 Ready) / 3 Succeeded / 0 Failed" in kubectl.out("describe", "job", "sum")
    kubectl("delete", "job", "sum")
    kubectl("wait", "pod", "-l", "job-name=sum", "--for=delete", "--timeout=50s")


def test_create_job_from_a_cron_job(kubectl: Program) -> None:
    spec = {"schedule": "0 0 31 2 *", "jobTemplate": {"spec": {"template": _template("echo done")}}}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec}
    kubectl("apply", "-f", "-", stdin=json.dumps(cron_job))
    kubectl("create", "job", "now", "--from=cronjob/tick")
    kubectl("wait", "job/now", *_DONE)
    assert kubectl.out("logs", "job/now") == "done"
