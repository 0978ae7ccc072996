"""Each push builds a front end with the application's public variables."""

from __future__ import annotations

from orchestr8.master.applications import checkout
from tests.simulation.combinations.descriptions import source_files


def test_later_pushes_get_the_current_values(perform, monkeypatch):
    builds, params = [], checkout.BuildParams
    monkeypatch.setattr(checkout, "BuildParams", lambda **fields: builds.append(fields["args"]) or params(**fields))
    # The simulated builds have a fixed Dockerfile.
    for module in ("orchestr8.master.applications.checkout", "orchestr8.applications.starter.public_variables"):
        monkeypatch.setattr(f"{module}.public_prefixes", lambda _: ("VITE_",))

    async def story(owner):
        def push():
            version = owner.images.new_version("wiki")
            return owner.images.commit(version, source_files(owner.site("wiki"), version))

        await owner.cluster.run(f"deploy {push()} --name wiki -e VITE_API=a -e TOKEN=b --build-arg VITE_TITLE=c")
        assert builds[-1] == {"VITE_API": "a", "VITE_TITLE": "c"}
        await owner.cluster.run("set env app/wiki VITE_THEME=dark")
        await owner.cluster.run("rollout status app/wiki")
        push()
        await owner.cluster.run("source sync wiki")
        assert builds[-1] == {"VITE_API": "a", "VITE_THEME": "dark", "VITE_TITLE": "c"}

    perform(story)
