"""Tests of Job and CronJob defaults, validation, immutable fields and table columns."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.columns import Cell
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from orchestr8.api.validation.unsupported_fields import find_unsupported
from tests.support.api.valid_objects import NONE, changed, good

NOW = dt.datetime(2024, 5, 1, 12, tzinfo=dt.UTC)
META = {"name": "sum", "namespace": "default", "uid": "u1"}
TEMPLATE = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "sum:1"}]}}


def job(metadata: dict[str, Any] = META, **spec: Any) -> Any:
    return apply_defaults(codec.from_builtins("Job", {"metadata": metadata, "spec": {"template": TEMPLATE, **spec}}))


def test_job_gets_a_unique_selector() -> None:
    made = job()
    labels = {
        "batch.kubernetes.io/controller-uid": "u1",
        "batch.kubernetes.io/job-name": "sum",
        "controller-uid": "u1",
        "job-name": "sum",
    }
    assert made.spec.template.metadata.labels == made.metadata.labels == labels
    assert made.spec.selector.match_labels == {"batch.kubernetes.io/controller-uid": "u1"}
    assert apply_defaults(made) == made
    assert validate_create(made) == ()


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (
            {},
            {
                "parallelism": 1,
                "completions": 1,
                "backoffLimit": 6,
                "completionMode": "NonIndexed",
                "suspend": False,
                "podReplacementPolicy": "TerminatingOrFailed",
            },
        ),
        ({"parallelism": 3}, {"parallelism": 3, "completions": None}),
        ({"completions": 3}, {"parallelism": 1, "completions": 3}),
        ({"backoffLimitPerIndex": 2}, {"backoffLimit": 2**31 - 1}),
        ({"podFailurePolicy": {"rules": []}}, {"podReplacementPolicy": "Failed"}),
    ],
)
def test_a_job_gets_its_defaults(spec: dict[str, Any], expected: dict[str, Any]) -> None:
    defaulted_spec = codec.to_builtins(job(**spec).spec)
    assert {name: defaulted_spec.get(name) for name in expected} == expected


def test_custom_selector_requires_manual_selector() -> None:
    selector = {"matchLabels": {"app": "sum"}}
    template = {**TEMPLATE, "metadata": {"labels": {"app": "sum"}}}
    own = job(manualSelector=True, selector=selector, template=template)
    assert validate_create(own) == () and own.spec.template.metadata.labels == {"app": "sum"}
    (cause,) = validate_create(job(selector=selector, template=template))
    assert cause.field == "spec.selector" and "not auto-generated" in cause.message
    (cause,) = validate_create(job(manualSelector=True, selector={"matchLabels": {"app": "x"}}, template=template))
    assert cause.field == "spec.template.metadata.labels"
    (cause,) = validate_create(job(manualSelector=True, template=template))
    assert cause.field == "spec.selector" and "Required" in cause.message


RULE = "spec.podFailurePolicy.rules[0]"
SUCCESS = "spec.successPolicy.rules[0]"
RESTART = "spec.template.spec.restartPolicy"
OF_JOB = "spec.jobTemplate.spec"
# kind, path of the change, new value, path that the error names, part of the error message
BROKEN: list[tuple[str, str, Any, str, str]] = [
    ("Job", "metadata.name", "a" * 62, "metadata.name", "invalid pod host name"),
    ("Job", "spec.parallelism", -1, "spec.parallelism", "greater than or equal to 0"),
    ("Job", "spec.parallelism", 100_001, "spec.parallelism", "less than or equal to 100000"),
    ("Job", "spec.completions", 100_001, "spec.maxFailedIndexes", "Required"),
    ("Job", "spec.completions", NONE, "spec.completions", "Required"),
    ("Job", "spec.completionMode", "Random", "spec.completionMode", "Unsupported value"),
    ("Job", "spec.completionMode", "NonIndexed", "spec.backoffLimitPerIndex", "requires completionMode Indexed"),
    ("Job", "spec.completionMode", "NonIndexed", "spec.successPolicy", "requires completionMode Indexed"),
    ("Job", "spec.backoffLimitPerIndex", NONE, f"{RULE}.action", "requires the backoffLimitPerIndex"),
    ("Job", "spec.maxFailedIndexes", 6, "spec.maxFailedIndexes", "less than or equal to 5"),
    ("Job", "spec.managedBy", "me", "spec.managedBy", "such as example.com/name"),
    ("Job", "spec.podReplacementPolicy", "TerminatingOrFailed", "spec.podReplacementPolicy", "Unsupported value"),
    ("Job", RESTART, "Always", RESTART, 'supported values: "Never", "OnFailure"'),
    ("Job", RESTART, "OnFailure", RESTART, 'only "Never" is supported when podFailurePolicy'),
    ("Job", f"{RULE}.action", "Shrug", f"{RULE}.action", "Unsupported value"),
    ("Job", f"{RULE}.onExitCodes", NONE, RULE, "one of onExitCodes and onPodConditions is required"),
    ("Job", f"{RULE}.onPodConditions", [{"type": "A"}], RULE, "specifying both"),
    ("Job", f"{RULE}.onExitCodes.values", [0], f"{RULE}.onExitCodes.values[0]", "must not be 0"),
    ("Job", f"{RULE}.onExitCodes.values", [4, 3], f"{RULE}.onExitCodes.values", "in ascending order"),
    ("Job", f"{RULE}.onExitCodes.values", [], f"{RULE}.onExitCodes.values", "at least one value"),
    ("Job", f"{RULE}.onExitCodes.containerName", "x", f"{RULE}.onExitCodes.containerName", "must be one of"),
    ("Job", SUCCESS, {}, SUCCESS, "at least one of"),
    ("Job", f"{SUCCESS}.succeededIndexes", "3-5", f"{SUCCESS}.succeededIndexes", "less than completions (5)"),
    ("Job", f"{SUCCESS}.succeededIndexes", "2,1", f"{SUCCESS}.succeededIndexes", "in ascending order"),
    ("Job", f"{SUCCESS}.succeededCount", 5, f"{SUCCESS}.succeededCount", "less than or equal to 4"),
    ("CronJob", "metadata.name", "a" * 53, "metadata.name", "no more than 52 characters"),
    ("CronJob", "spec.schedule", "", "spec.schedule", "Required"),
    ("CronJob", "spec.schedule", "0 25 * * *", "spec.schedule", "hour: '25' is not between 0 and 23"),
    ("CronJob", "spec.timeZone", "Mars", "spec.timeZone", "unknown time zone"),
    ("CronJob", "spec.concurrencyPolicy", "Maybe", "spec.concurrencyPolicy", "Unsupported value"),
    ("CronJob", "spec.startingDeadlineSeconds", -1, "spec.startingDeadlineSeconds", "greater than or equal to 0"),
    ("CronJob", f"{OF_JOB}.selector", {"matchLabels": {"a": "b"}}, f"{OF_JOB}.selector", "generated for each Job"),
    ("CronJob", f"{OF_JOB}.{RESTART[5:]}", NONE, f"{OF_JOB}.{RESTART[5:]}", "Unsupported value"),
]


@pytest.mark.parametrize(("kind", "path", "value", "field", "message"), BROKEN)
def test_validation_error_names_the_field(kind: str, path: str, value: Any, field: str, message: str) -> None:
    causes = validate_create(changed(kind, path, value))
    assert any(cause.field == field and message in cause.message for cause in causes), causes


@pytest.mark.parametrize(
    ("path", "value", "field"),
    [
        ("spec.completions", 6, "spec.completions"),
        ("spec.completionMode", "NonIndexed", "spec.completionMode"),
        ("spec.backoffLimitPerIndex", 2, "spec.backoffLimitPerIndex"),
        (f"{RULE}.action", "Count", "spec.podFailurePolicy"),
        (f"{SUCCESS}.succeededCount", 1, "spec.successPolicy"),
        ("spec.managedBy", "a.b/c", "spec.managedBy"),
        ("spec.template.spec.nodeSelector", {"a": "b"}, "spec.template"),
        ("spec.template.spec.containers[0].image", "x:2", "spec.template"),
        ("spec.parallelism", 9, None),
        ("spec.suspend", True, None),
        ("spec.activeDeadlineSeconds", 9, None),
        ("spec.ttlSecondsAfterFinished", 9, None),
        ("spec.backoffLimit", 9, None),
        ("spec.maxFailedIndexes", 1, None),
    ],
)
def test_only_mutable_job_fields_can_change(path: str, value: Any, field: str | None) -> None:
    fields = {cause.field for cause in validate_update(good("Job"), changed("Job", path, value))}
    assert field in fields if field else not fields


def test_indexed_job_can_scale_completions_with_parallelism() -> None:
    before, after = (job(completionMode="Indexed", completions=size, parallelism=size) for size in (2, 7))
    assert validate_update(before, after) == ()


def test_scheduling_fields_can_change_before_the_job_starts() -> None:
    before, placed, other = (
        job(suspend=True, template={"spec": {**TEMPLATE["spec"], **more}})
        for more in ({}, {"nodeSelector": {"a": "b"}}, {"hostNetwork": True})
    )
    assert validate_update(before, placed) == ()
    assert [cause.field for cause in validate_update(before, other)] == ["spec.template"]
    started = msgspec.structs.replace(before, status=msgspec.structs.replace(before.status, start_time=NOW))
    assert [cause.field for cause in validate_update(started, placed)] == ["spec.template"]


def test_unsupported_template_field_is_reported_with_its_full_path() -> None:
    warnings, refusals = find_unsupported(changed("CronJob", f"{OF_JOB}.template.spec.os", {"name": "windows"}))
    assert warnings == () and refusals[0].field == f"{OF_JOB}.template.spec.os.name"


def condition(kind: str, at: str = "2024-05-01T11:59:00Z") -> dict[str, str]:
    return {"type": kind, "status": "True", "lastTransitionTime": at}


STARTED = {"startTime": "2024-05-01T11:57:00Z"}
DONE = {**STARTED, "completionTime": "2024-05-01T11:58:10Z", "succeeded": 1, "conditions": [condition("Complete")]}


@pytest.mark.parametrize(
    ("spec", "status", "cells"),
    [
        ({}, {}, ["Running", "0/1", ""]),
        ({}, STARTED, ["Running", "0/1", "3m"]),
        ({"completions": 5}, {**STARTED, "succeeded": 2}, ["Running", "2/5", "3m"]),
        ({"parallelism": 3}, STARTED, ["Running", "0/1 of 3", "3m"]),
        ({}, DONE, ["Complete", "1/1", "70s"]),
        ({}, {**STARTED, "conditions": [condition("FailureTarget"), condition("Failed")]}, ["Failed", "0/1", "2m"]),
        ({}, {"conditions": [condition("Suspended")]}, ["Suspended", "0/1", ""]),
    ],
)
def test_job_table_row(spec: dict[str, Any], status: dict[str, Any], cells: list[Cell]) -> None:
    whole = codec.to_builtins(job({**META, "creationTimestamp": "2024-05-01T11:55:00Z"}, **spec))
    row = kinds.by_name("Job").row(codec.from_builtins("Job", {**whole, "status": status}), NOW)
    assert row == ["sum", *cells, "5m", "main", "sum:1", "batch.kubernetes.io/controller-uid=u1"]


def test_cron_job_table_row() -> None:
    status = {"active": [{"name": "a"}], "lastScheduleTime": "2024-05-01T11:59:00Z"}
    row = kinds.by_name("CronJob").row(changed("CronJob", "status", status), NOW)
    assert row[1:7] == ["*/5 3 * * mon-fri", "Europe/Berlin", "False", 1, "60s", "<unknown>"]
