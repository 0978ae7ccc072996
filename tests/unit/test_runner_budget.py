"""Tests of the choice of parts in CI."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from tests.runner import budget, parts
from tests.runner.budget import Plan
from tests.runner.parts import Part, Scope
from tests.runner.record import Record, Result


def success(name, scope=Scope.SLOW, seconds=60, time=0):
    return Result(name, scope, True, datetime.fromtimestamp(time, UTC), seconds, 0, {})


def list_choices(plan, seconds_left):
    started = []
    while part := plan.choose_next(started, seconds_left):
        started.append(part)
    return started


@pytest.mark.parametrize(
    ("seconds_left", "names"),
    [
        (3600, "required long short stale recent"),
        (600, "required long short recent"),
        (200, "required short long recent"),
        (30, "required short long"),
        (0, "required"),
    ],
)
def test_changed_parts_that_fit_come_first_and_spare_ones_must_fit(seconds_left, names):
    record = Record([success("long", seconds=600), success("short", seconds=120), success("recent", seconds=60)])
    plan = Plan(
        [Part("required", 99)], [Part("long", 1), Part("short", 2)], [Part("stale", 9), Part("recent", 99)], record
    )
    assert [part.name for part in list_choices(plan, seconds_left)] == names.split()


def test_an_estimate_does_not_postpone_a_changed_part():
    changed = [Part("long", 99), Part("short", 1)]
    assert list_choices(Plan([], changed, [], Record()), 600) == changed


def test_if_everything_has_changed_every_system_part_starts_quickly_before_any_other():
    chosen = list_choices(budget.plan(Record(), lambda _: False), 3000)
    assert [part.name for part in chosen] == [part.name for part in (parts.CHECK, *parts.SYSTEM, *parts.PODMAN)]
    assert {part.scope for part in chosen[1 : -len(parts.PODMAN)]} == {Scope.QUICK}


def test_the_simulations_run_even_if_they_are_green_and_no_time_is_left():
    chosen = list_choices(budget.plan(Record(), lambda _: True), -1)
    assert [part.name for part in chosen] == ["check", "simulation", "procedures"]


def test_the_remaining_time_goes_to_the_stalest_tests_that_fit():
    results = [success(part.name, Scope.FULL, time=9) for part in parts.ALL if part.name not in ("data", "install")]
    results += [success("data", Scope.QUICK, time=5), success("install", Scope.QUICK, time=7)]
    chosen = list_choices(budget.plan(Record(results), lambda part: part.name != "network"), 3000)
    assert [(part.name, part.scope) for part in chosen[3:6]] == [
        ("network", Scope.QUICK),
        ("data", Scope.SLOW),
        ("install", Scope.QUICK),  # its slow tests do not fit
    ]
