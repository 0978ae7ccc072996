"""The generated values of a Coolify template are made once."""

from __future__ import annotations

import trio

from orchestr8.api.core.configuration import Secret
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CRASH, deploy

NAME = "shop-service-password-db"


async def test_a_password_survives_failures_rollbacks_and_deletions(tmp_path, autojump_clock):
    def template(version, *script):
        image = cluster.push(f"registry.test/shop:{version}", *script)
        web = {"image": image, "environment": ["URL=db://:$SERVICE_PASSWORD_DB@db"], "volumes": ["data:/data"]}
        return deploy(tmp_path, {"web": web}, **{"x-coolify": True})

    def password():
        return cluster.view.get(Secret, "default", NAME).data["value"].decode()

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.fail(template("bad", CRASH))
        assert len(first := password()) == 32
        await cluster.run(template("v1"))
        await cluster.run(template("v2"))
        await cluster.run("rollout undo app/shop")
        await trio.sleep(60)
        before = cluster.world.clock.now().isoformat()
        await trio.sleep(60)
        await cluster.run("delete app shop")
        await cluster.run(template("v2"))
        assert password() == first

        (tmp_path / ".env").write_text("SERVICE_PASSWORD_DB=other")
        assert "already has another value" in await cluster.fail(template("v2"), 4)
        (tmp_path / ".env").write_text("SERVICE_PASSWORD_DB=")
        await cluster.run(f"delete secret {NAME}")
        assert "was deleted" in await cluster.fail(template("v2"), 4)
        await cluster.run("delete app/shop")
        assert "was deleted" in await cluster.fail(template("v2"), 4)
        await cluster.run("delete pvc/data")
        await trio.sleep(60)
        assert "would not open the restored data" in await cluster.fail(f"{template('v2')} --deleted-data restore", 4)
        await cluster.run(f"rollback app/shop --at {before} --yes")
        assert password() == first
