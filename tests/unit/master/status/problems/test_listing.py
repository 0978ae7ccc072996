"""Tests of the problem list: each problem has a cause, a start time, an affected object and a remedy."""

from __future__ import annotations

import base64
import datetime as dt
from typing import Any

import msgspec
import pytest
from prometheus_client.parser import text_string_to_metric_families

from orchestr8.api.meta import Object
from orchestr8.doctor.host_checks import no_forwarding, slow_disk
from orchestr8.master.apiserver.metrics_endpoint import write_problems
from orchestr8.master.ingress.proxy import secret
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.pki import ca, certificates
from orchestr8.problems import FAILURE, PROBLEMS_SHOWN, Problem, as_message, merged, problem_lines
from orchestr8.util.exposition import Exposition
from tests.support.master.status import holding
from tests.support.problems.listing import JUST_NOW, NO_CLASS, NOW, OWNED, QUOTA, STUCK, condition, event, made


def node(*conditions: dict[str, str]) -> Object:
    return made("Node", "w1", status={"conditions": list(conditions)})


def job(name: str, end: str, metadata: dict[str, Any] | None = None, **more: str) -> Object:
    return made("Job", name, metadata, status={"conditions": [condition(end, "True", **more)]})


def lines(*objects: Object) -> list[str]:
    return problem_lines(state_problems(holding(*objects), NOW), NOW)


RUN = {"ownerReferences": [{"kind": "CronJob", "name": "tidy", "uid": "c", "controller": True}]}
REFUSED = event("StatefulSet", "FailedCreate", f"Error creating: {QUOTA}")


@pytest.mark.parametrize(
    ("objects", "line"),
    [
        (
            [job("web", "Failed", message="too many tries")],
            "job shop/web: the Job failed: too many tries, for 5 m. Next: orchestr8 logs job/web -n shop --deleted",
        ),
        (
            [job("run-1", "Complete", RUN), job("run-2", "Failed", {**RUN, "creationTimestamp": JUST_NOW})],
            "cronjob shop/tidy: the last run failed",
        ),
        ([made("Ingress")], "ingress shop/web: not served: ingress is disabled"),
        (
            [made("Deployment", spec={"replicas": 3}, status=STUCK)],
            "deployment shop/web: the rollout is stuck: 1 of 3 pods are updated, 2 are available, for 5 m."
            " Next: orchestr8 why deployment/web -n shop",
        ),
        (
            [
                made(
                    "ReplicaSet",
                    "web-1",
                    OWNED,
                    status={"conditions": [condition("ReplicaFailure", "True", message=QUOTA)]},
                )
            ],
            f"deployment shop/web: cannot create pods: {QUOTA}, for 5 m. Next: orchestr8 patch resourcequota",
        ),
        (
            [made("StatefulSet", spec={"replicas": 3}, status={"replicas": 2}), REFUSED],
            f"statefulset shop/web: cannot create pods: {QUOTA}, for 5 m.",
        ),
        (
            [made("Job"), event("Job", "FailedCreate", "Error creating: violates PodSecurity")],
            "job shop/web: cannot create pods: violates PodSecurity, for 5 m. Next: orchestr8 describe job/web",
        ),
        (
            [made("PersistentVolumeClaim", status={"phase": "Pending"}), NO_CLASS],
            'persistentvolumeclaim shop/web: no volume is available: storageclass "ssd" not found, for 5 m.',
        ),
        (
            [made("PersistentVolumeClaim", spec={"volumeName": "pv1"}, status={"phase": "Lost"})],
            "persistentvolumeclaim shop/web: its volume pv1 no longer exists",
        ),
        (
            [
                made(
                    "LoadedImage",
                    spec={"names": ["localhost/a:1"]},
                    status={"nodes": [{"node": "w1", "state": "Failed", "message": "full"}]},
                )
            ],
            "image localhost/a:1: failed to load on w1: full",
        ),
        (
            [node(condition("Ready", "False"), condition("RuntimeReady", "False"))],
            "node w1 is not ready for pods: Podman's service is not responding, for 5 m."
            " Next, on w1: systemctl restart",
        ),
        (
            [node(condition("Ready", "False"), condition("RuntimeReady", "False", message="no answer: it is locked"))],
            "node w1 is not ready for pods: Podman's service is not responding (it is locked), for 5 m",
        ),
        (
            [node(condition("Ready", "True"), condition("RuntimeReady", "False", reason="PodmanSlow", message="slow"))],
            "node w1 keeps its running pods but accepts no new ones: slow, for 5 m",
        ),
        (
            [node(condition("Ready", "False", message="the host is shutting down"), condition("RuntimeReady", "True"))],
            "node w1 is not ready: the host is shutting down, for 5 m.",
        ),
    ],
)
def test_problem_line_has_subject_cause_duration_and_remedy(objects: list[Object], line: str) -> None:
    (found,) = lines(*objects)
    assert found.startswith(line)


@pytest.mark.parametrize(
    "objects",
    [
        [made("StatefulSet", spec={"replicas": 2}, status={"replicas": 2}), REFUSED],
        [made("StatefulSet", spec={"replicas": 3}), REFUSED, event("StatefulSet", "SuccessfulCreate", "", JUST_NOW)],
        [job("web", "Failed", lastTransitionTime="2026-11-23T11:00:00Z"), event("Job", "FailedCreate", QUOTA)],
        [job("run-1", "Failed", RUN), job("run-2", "Complete", {**RUN, "creationTimestamp": JUST_NOW})],
        [made("Ingress"), made("IngressClass", spec={"controller": "example.com/other"})],
        [made("Ingress", status={"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}})],
        [made("PersistentVolumeClaim", status={"phase": "Bound"}), NO_CLASS],
        [made("PersistentVolumeClaim", metadata={"creationTimestamp": JUST_NOW}), NO_CLASS],
        [made("PersistentVolumeClaim"), event("PersistentVolumeClaim", "WaitForFirstConsumer", "waiting")],
    ],
)
def test_resolved_or_healthy_state_reports_no_problem(objects: list[Object]) -> None:
    assert lines(*objects) == []


def test_failed_reconcile_is_reported_only_while_it_is_current() -> None:
    failed, job_ = event("Job", "FailedReconcile", "Cannot apply changes: no", JUST_NOW), made("Job")
    about = msgspec.structs.replace(failed.involved_object, namespace="shop")
    failed = msgspec.structs.replace(failed, involved_object=about)
    assert lines(job_, failed) == ["job shop/web: cannot apply changes: no. Next: orchestr8 describe job/web -n shop"]
    assert lines(job_, failed, event("Job", "Reconciled", "")) != []
    assert lines(job_, failed, event("Job", "Reconciled", "", JUST_NOW)) == []
    assert lines(job_, event("Job", "FailedReconcile", "long ago")) == []
    assert lines(made("Job", metadata={"uid": "re-created"}), failed) == []


def test_oversized_proxy_configuration_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    switched_on = made("ClusterSettings", "cluster", spec={"ingress": {"enabled": True}})
    assert lines(switched_on) == []
    monkeypatch.setattr(secret, "CONFIG_BYTES_MAX", 100)
    (found,) = lines(switched_on)
    assert "but the limit is 100: changes are no longer applied" in found


@pytest.mark.parametrize(
    ("age_days", "reported"), [(70, []), (80, ["expires on 2026-12-04"]), (91, ["expired on 2026-11-23"])]
)
def test_ingress_certificate_is_reported_before_it_expires(age_days: int, reported: list[str]) -> None:
    key, issued = ca.new_key(), NOW - dt.timedelta(days=age_days)
    chain = certificates.issue(ca.create(issued), key.public_key(), certificates.master("web", ["a.lab"]), issued)
    data = {"tls.crt": base64.b64encode(chain).decode(), "tls.key": base64.b64encode(ca.key_to_pem(key)).decode()}
    found = lines(
        made("ClusterSettings", "cluster", spec={"ingress": {"enabled": True}}),
        made("Secret", "tls", data=data),
        made("Ingress", spec={"tls": [{"hosts": ["a.lab"], "secretName": "tls"}]}),
    )
    assert len(found) == len(reported)
    assert all(
        line.startswith(f"secret shop/tls: the Ingress certificate {words}")
        for line, words in zip(found, reported, strict=True)
    )


def test_silent_node_problem_counts_its_pods() -> None:
    pods = [made("Pod", name, spec={"nodeName": on}) for name, on in (("a", "w1"), ("b", "w1"), ("c", "w2"))]
    problem = state_problems(holding(node(condition("Ready", "Unknown")), *pods), NOW)[0]
    assert (problem.reason, problem.pods, problem.severity) == ("NodeNotReady", 2, FAILURE)


def test_node_report_and_doctor_finding_merge_into_one_problem() -> None:
    measured = no_forwarding("w1")
    message = f"ufw: no remedy\n{as_message(measured.cause, measured.remedy)}"
    reported = node(condition("Ready", "True"), condition("HostFitsPods", "False", message=message))
    plain, same = state_problems(holding(reported), NOW)
    assert same.text() == measured.text()
    assert plain.text() == "node w1: ufw: no remedy. Next: orchestr8 describe node w1"
    assert merged([measured], [plain, same]) == [measured, plain]


def test_metrics_count_all_problems_and_label_a_limited_number() -> None:
    many = [Problem(reason="Odd", cause="c", hurts=f'pod "\\\n{n}', remedy="r") for n in range(PROBLEMS_SHOWN + 5)]
    write_problems(series := Exposition(""), [no_forwarding("w1"), *many])
    named, counts = text_string_to_metric_families(series.text().decode())
    assert {each.labels["severity"]: each.value for each in counts.samples} == {"failure": 1, "warning": len(many)}
    assert [each.labels["hurts"] for each in named.samples] == ["node w1", *(e.hurts for e in many[:-5]), "cluster"]


def test_conditions_of_a_silent_node_get_no_advice() -> None:
    (line,) = lines(node(condition("Ready", "Unknown"), condition("DiskPressure", "True")))
    assert line.startswith("node w1 is not ready")


def test_doctor_does_not_lower_the_severity_that_status_reports() -> None:
    failure, warning = slow_disk("m1", 0.4, 0.3), slow_disk("m1", 0.2)
    assert failure.severity == FAILURE and merged([warning], [failure]) == [failure]


@pytest.mark.parametrize(
    ("cause", "summary", "details"),
    [
        ("the Job failed: too many tries", "the Job failed: too many tries", ""),
        (f"container web: failed to pull the image: {'x' * 80}", "container web: failed to pull the image", "x" * 80),
        ("it failed\nTraceback", "it failed", "Traceback"),
        ("x" * 80, "x" * 73 + "...", "x" * 80),
    ],
)
def test_summary_is_one_short_line_and_details_have_the_rest(cause: str, summary: str, details: str) -> None:
    problem = Problem(reason="Odd", cause=cause, hurts="cluster", remedy="wait")
    assert (problem.summary, problem.details) == (summary, details)
