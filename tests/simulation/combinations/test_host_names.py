"""A release changes host names without opening a restricted path or discarding another client's edit."""

from __future__ import annotations

import trio

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.state.application_members import find_application

ALLOWED = "nginx.ingress.kubernetes.io/whitelist-source-range"
OLD, NEW = "wiki.default.test", "new.test"
NEIGHBOUR = f"create ingress other --rule '{OLD}/*=other:8000'"


def deploy(owner, options, flaw=""):
    return f"deploy --image {owner.images.publish(owner.images.new_version('wiki', flaw))} --name wiki {options}"


def site(owner):
    ingress = owner.cluster.view.get(Ingress, "default", "wiki")
    return [rule.host for rule in ingress.spec.rules], ingress.metadata.annotations.get(ALLOWED)


def test_undo_takes_back_only_the_release(perform):
    async def story(owner):
        cluster = owner.cluster
        for number, (options, flaw, during) in enumerate(
            [
                (f"--host {OLD}", "crash", [OLD]),
                (f"--host {NEW}", "crash", [OLD]),
                (f"--host {OLD} --host {NEW}", "crash", [OLD, NEW]),
                (f"--host {NEW}", "500", [OLD]),
            ]
        ):
            release = cluster.start(deploy(owner, options, flaw))
            await cluster.wait_for("the version has started", lambda: owner.images.versions[-1].has_started)
            await cluster.run(f"annotate ingress/wiki --overwrite {ALLOWED}=10.0.0.0/{8 + number}")
            assert site(owner)[0] == during
            assert (await release.result()).exit_code == 1
            assert site(owner) == ([OLD], f"10.0.0.0/{8 + number}")

    perform(story)


def test_new_name_needs_the_restrictions_of_the_present_one(perform):
    async def story(owner):
        cluster, rule = owner.cluster, "--rule '{}/admin*=wiki:8000'".format
        create = f"create ingress admin --annotation {ALLOWED}=10.0.0.0/8 {rule(OLD)}"
        await cluster.run(create)
        for line in (deploy(owner, f"--host {NEW}"), f"expose deploy/wiki --host {NEW}"):
            assert f"first add a rule for {NEW} to that Ingress" in await cluster.fail(line, 4)
        await cluster.run("expose deploy/wiki --redirect www.test")
        await cluster.fail("expose deploy/wiki --host www.test", 4)
        await cluster.run("delete ingress admin")
        await cluster.run(f"{create} {rule(NEW)}")
        await cluster.run(deploy(owner, f"--host {OLD} --host {NEW}"))
        assert site(owner)[0] == [OLD, "www.test", NEW]

    perform(story)


def health(owner, name):
    status = find_application(owner.cluster.view, "default", name).status
    return status.health, status.message


def test_application_that_returns_to_a_taken_name_is_down_until_that_is_free(perform):
    async def story(owner):
        cluster = owner.cluster
        await cluster.run("delete app/wiki")
        await cluster.run(NEIGHBOUR)
        plan = await cluster.attempt("revert app/wiki --dry-run")
        assert f"{OLD} belongs to ingress/other now" in plan.output
        assert "responds with 503" in await cluster.fail("revert app/wiki --yes", 1)  # the neighbour has no Service
        await cluster.wait_for(
            "it is down", lambda: health(owner, "wiki") == ("Down", f"{OLD} belongs to ingress/other")
        )
        await cluster.run("delete ingress/other")
        await cluster.wait_for("it is healthy", lambda: health(owner, "wiki") == ("Healthy", ""))

    perform(story)


def test_rewind_takes_no_name_from_a_neighbour(perform):
    async def story(owner):
        cluster = owner.cluster
        await trio.sleep(20)
        at = cluster.world.clock.now().isoformat(timespec="seconds")
        await trio.sleep(2)
        await cluster.run(deploy(owner, f"--host {NEW} --host {OLD}-"))
        await cluster.run(NEIGHBOUR)
        refusal = await cluster.fail(f"rollback app/wiki --at {at} --yes", 4)
        assert f"{OLD} belongs to ingress/other now: remove the name there first" in refusal
        assert site(owner)[0] == [NEW]
        await cluster.run("delete ingress/other")
        await cluster.run(f"rollback app/wiki --at {at} --yes")
        assert site(owner)[0] == [OLD]

    perform(story)
