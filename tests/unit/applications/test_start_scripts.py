"""Tests that the pods of databases from version 0.2 get the present start script."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.master.policy.pod_admission import apply_admission
from tests.support.ingress.classic.objects import view_of


@pytest.mark.parametrize("engine", ["postgres", "mariadb"])
def test_released_script_is_replaced_unless_it_was_edited(engine):
    released = (Path(__file__).parent / f"released_scripts/{engine}.txt").read_text()
    containers = [{"name": "database", "command": ["sh", "-ec", each]} for each in (released, f"{released}# mine")]
    pod = msgspec.convert({"metadata": {"labels": {DATABASE_LABEL: "db"}}, "spec": {"containers": containers}}, Pod)
    admitted = apply_admission(pod, view_of()).spec.containers
    assert [each.command[-1] for each in admitted] == [ENGINES[engine].start, f"{released}# mine"]
