"""Tests of the image that a database's version selects."""

from __future__ import annotations

import pytest

from orchestr8.applications.databases.objects import DatabaseRequest, database_objects, server_container


@pytest.mark.parametrize(("engine", "version", "suffix"), [("mariadb", "11.4", "-noble"), ("valkey", "8.1", "-trixie")])
def test_tag_names_no_distribution_but_an_existing_database_keeps_it(engine: str, version: str, suffix: str) -> None:
    request = DatabaseRequest(engine=engine, name="db", version=version)
    live = {each["kind"]: each for each in database_objects(request, {}, "password")}
    server = server_container(live["Deployment"])
    assert server["image"].endswith(f"/{engine}:{version}")
    server["image"] += suffix
    assert database_objects(request, live, "other") == list(live.values())
