"""`database shell` says soon why a database cannot start."""

from __future__ import annotations

import trio

from orchestr8.applications.databases.objects import DatabaseRequest, database_objects


async def test_shell_does_not_wait_for_a_database_that_cannot_start(operating, autojump_clock):
    async def failure():
        started = trio.current_time()
        result = await operator.attempt("database shell db")
        assert result.exit_code == 1 and trio.current_time() - started < 20, result.output
        return " ".join(result.output.partition("error:")[2].split())

    async with operating() as operator:
        objects = database_objects(DatabaseRequest(engine="postgres", name="db"), {}, "password")
        await operator.apply(*(each for each in objects if each["kind"] != "PersistentVolumeClaim"))
        assert "db-postgres18" in await failure()
        await operator.run("scale deploy/db --replicas 0")
        assert "database db is stopped" in await failure()
