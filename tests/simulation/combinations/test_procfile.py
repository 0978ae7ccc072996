"""A push reads the Procfile of its commit."""

from __future__ import annotations

from orchestr8.api.workloads.replicas import Deployment
from tests.simulation.combinations.descriptions import source_files
from tests.simulation.combinations.programs import RELEASE_COMMAND


def test_push_migrates_and_adds_workers_also_under_a_new_leader(perform):
    async def story(owner):
        def push(procfile, flaw=""):
            version = owner.images.new_version("wiki", flaw, "adds")
            files = source_files(owner.site("wiki"), version) | {"Procfile": procfile}
            return version, owner.images.commit(version, files)

        def variables(name):
            found = cluster.view.get(Deployment, "default", name)
            return found and {each.name: each.value for each in found.spec.template.spec.containers[0].env}

        cluster = owner.cluster
        await cluster.run("annotate deploy/wiki orchestr8.io/release-command-")
        version, url = push(release := f"release: {RELEASE_COMMAND}\n")
        await cluster.run(f"deploy {url} --name wiki --every 10s")
        assert version.migrations == 1

        version, _ = push(f"{release}mail: send")
        await cluster.wait_for("the migration has begun", lambda: version.migrations)
        assert variables("wiki-mail") is None
        await cluster.kill_leader()
        await cluster.restart_masters()
        await cluster.wait_for("the release has ended", lambda: not owner.unfinished())
        assert variables("wiki-mail")["PROCFILE_MAIL"] == "exec send" and owner.version("wiki") is version

        push(f"{release}mail: send\nseed: fill")
        assert "`seed` is not started" in (await owner.attempt("source sync wiki")).output
        assert variables("wiki-seed") is None

        push(f"{release}mail: other\nclock: tick", "500")
        await cluster.fail("source sync wiki")
        assert variables("wiki-mail")["PROCFILE_MAIL"] == "exec send" and variables("wiki-clock") is None
        push("nonsense")
        assert "Procfile:1" in await cluster.fail("source sync wiki")

    perform(story)
