"""Tests of which first releases take a restore point."""

from __future__ import annotations

import pytest

from orchestr8.applications.plan import PlannedWorkload, ReleasePlan
from orchestr8.applications.restore_point import PlannedRestorePoint, choose_restore_point

KEY = ("Job", "migrate")
JOB = {"kind": "Job", "metadata": {"name": "migrate"}, "spec": {"template": {"spec": {"containers": [{"image": "a"}]}}}}


@pytest.mark.parametrize(
    ("restarted", "is_moving", "expected"),
    [([KEY], False, PlannedRestorePoint(KEY, "a")), ([KEY], True, None), ([], False, None)],
)
def test_first_release_plans_a_point_for_a_job_unless_docker_keeps_the_data(restarted, is_moving, expected):
    plan = ReleasePlan(workloads=[PlannedWorkload(title="migrate", objects=[JOB])])
    assert choose_restore_point(plan, restarted, runs_command=False, is_moving=is_moving) == expected
