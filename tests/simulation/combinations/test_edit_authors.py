"""A branch's options that were never released do not pass to the next user who edits or deploys the application."""

from __future__ import annotations

import json

import pytest
import trio

from orchestr8.master.sources.record import all_sources
from orchestr8.master.state.application_members import find_application
from tests.simulation.combinations.descriptions import source_files
from tests.simulation.procedures.shop import settled_spec


def test_expose_does_not_release_a_failed_edit(perform):
    async def story(owner):
        cluster, edit = owner.cluster, {"spec": {"env": {"KIM": "1"}, "envFrom": ["late"]}}
        await cluster.run("create rolebinding kim --clusterrole edit --user kim")
        await cluster.run(f"patch app shop --as kim --type merge -p '{json.dumps(edit)}'")
        await cluster.wait_for(
            "it fails", lambda: "failed" in find_application(cluster.view, "default", "shop").status.message
        )
        await cluster.run("create secret generic late")
        await cluster.run("expose app/shop --host other.test")
        assert "other.test" in (spec := await settled_spec(cluster)).hosts
        assert "KIM" not in spec.env and "KIM" not in repr(owner.deployment("shop"))

    perform(story)


@pytest.mark.parametrize("entrance", ["edit", "deploy"])
def test_the_next_user_builds_on_the_released_options_of_a_branch(perform, entrance):
    async def story(owner):
        async def edit(user, **spec):
            await cluster.run(f"patch app wiki {user} --type merge -p '{json.dumps({'spec': spec})}'")
            await trio.sleep(1)
            await cluster.wait_for(
                "it has ended", lambda: not wiki().has_new_spec and wiki().status.health != "Releasing"
            )
            return wiki().status.current_release.phase

        def wiki():
            return find_application(cluster.view, "default", "wiki")

        cluster, version = owner.cluster, owner.images.new_version("wiki")
        url = owner.images.commit(version, source_files(owner.site("wiki"), version))
        await cluster.run("create rolebinding kim --clusterrole edit --user kim")
        await cluster.run(f"deploy {url} --name wiki --branch main --every 10s")
        assert await edit("--as kim", source={"git": {"branch": "kim"}}, envFrom=["late"]) == "Failed"
        await cluster.run("create secret generic late")
        if entrance == "edit":
            assert await edit("", env={"ANN": "1"}) == "Succeeded"
        else:
            await cluster.run(f"deploy {url} --name wiki -e ANN=1")
        (source,) = all_sources(cluster.view)
        assert source.spec.branch == "main" and source.owner.user != "kim"
        await cluster.wait_for("the spec follows", lambda: wiki().spec.source.git.branch == "main")
        assert not wiki().spec.env_from

    perform(story)
