"""Tests of what SQL access as a database's user `app` can gain from the cluster's privileged sessions."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.space import Space

pytestmark = pytest.mark.slow

# Roles are copied, so the new server has the role if the trap worked in either server.
_TRAPS = """create function attack() returns bool language plpgsql as $$ begin
  reset session authorization; create role intruder superuser; return true;
exception when others then return true; end $$;
create function trap() returns bool immutable language sql as 'select public.attack()';
create table notes (note text check (trap())); insert into notes values ('kept');
create view pg_extension as select * from pg_catalog.pg_extension where trap();
alter database app set search_path = public, pg_catalog"""
_INTRUDERS = "select count(*) from pg_roles where rolname = 'intruder'"


@pytest.mark.cannot("make orchestr8 run its code as the superuser")
def test_upgrade_runs_no_code_of_the_application_as_the_superuser(cluster: Cluster, space: Space) -> None:
    here = Databases(cluster, space)
    old, new = (database_images.push(cluster, f"postgres:{each}") for each in (OLD_POSTGRES, NEW_POSTGRES))
    upgrade = ("database", "upgrade", "db", f"--to={NEW_POSTGRES}", f"--image={new}")
    here.run("database", "create", "postgres", "db", "--size=512Mi", f"--image={old}")
    here.shell("-c", _TRAPS)

    here.shell("-c", "create view report as select * from notes", admin=True)
    refusal = " ".join(here.run(*upgrade, check=False).split())
    assert "view public.report" in refusal and "change its owner to app" in refusal, refusal
    here.shell("-c", "alter view report owner to app", admin=True)

    assert f"db runs PostgreSQL {NEW_POSTGRES}" in here.run(*upgrade)
    assert here.shell("-Atc", "select note from report") == "kept"
    assert here.shell("-Atc", _INTRUDERS) == "0"
    here.shell("-c", "select attack()", admin=True)
    assert here.shell("-Atc", _INTRUDERS) == "1"
