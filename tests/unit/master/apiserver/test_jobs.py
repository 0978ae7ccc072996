"""Tests of the Job and CronJob API behaviour that Kubernetes clients rely on."""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import pod

JOBS = "/apis/batch/v1/namespaces/default/jobs"
CRON_JOBS = "/apis/batch/v1/namespaces/default/cronjobs"
UID_LABEL = "batch.kubernetes.io/controller-uid"


def job(**spec: Any) -> dict[str, Any]:
    template = {"spec": {**pod()["spec"], "restartPolicy": "Never"}}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "sum"},
        "spec": {"template": template, **spec},
    }


async def test_job_selector_uses_its_uid_and_survives_put(api: Api) -> None:
    made = await api.request("POST", JOBS, job())
    assert made["spec"]["selector"]["matchLabels"] == {UID_LABEL: made["metadata"]["uid"]}
    assert made["spec"]["template"]["metadata"]["labels"][UID_LABEL] == made["metadata"]["uid"]
    assert await api.request("PUT", f"{JOBS}/sum", job()) == made
    paused = await api.request("PUT", f"{JOBS}/sum", job(suspend=True))
    assert paused["metadata"]["generation"] == 2
    refused = await api.call("PUT", f"{JOBS}/sum", job(completions=7))
    assert refused.status == 422 and refused.value["details"]["causes"][0]["field"] == "spec.completions"


async def test_jobs_support_the_status_successful_field_selector(api: Api) -> None:
    await api.request("POST", JOBS, job())
    await api.request("PUT", f"{JOBS}/sum/status", {**job(), "status": {"succeeded": 1}})
    for number, count in ((0, 0), (1, 1)):
        listed = await api.request("GET", f"{JOBS}?fieldSelector=status.successful%3D{number}")
        assert len(listed["items"]) == count


async def test_cron_job_template_gets_a_pod_security_warning(api: Api) -> None:
    labels = {"pod-security.kubernetes.io/warn": "baseline"}
    namespace = {"metadata": {"labels": labels}}
    await api.request("PATCH", "/api/v1/namespaces/default", namespace, content_type="application/merge-patch+json")
    template = job()["spec"]["template"]
    template["spec"]["hostPID"] = True
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
    answer = await api.call("POST", CRON_JOBS, {"metadata": {"name": "tick"}, "spec": spec})
    assert answer.status == 201 and any("would violate PodSecurity" in text for text in answer.warnings)
