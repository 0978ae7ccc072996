"""Tests that each channel is notified once of its problems, despite flapping, delivery failures and failover."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
from contextlib import asynccontextmanager

import msgspec
import trio
from structlog.testing import CapturingLogger

from orchestr8.api.encoding import codec
from orchestr8.errors import StorageFull, Unavailable
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Request
from orchestr8.master.notifications import decide, record
from orchestr8.master.notifications.notifier import POLL_SECONDS, Notifier
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.notifications.route import NotificationRoute
from orchestr8.master.route_table import ROUTES
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.problems import FAILURE, PROBLEMS_SHOWN, RecentStatus, by_id
from orchestr8.store.command import Key, Put, Txn
from tests.simulation.cluster.world import world_of
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.metrics.endpoint import samples
from tests.support.notifications.channels import HOOK, TEAMS, secret
from tests.support.problems.listing import NOW, made
from tests.support.problems.shared import grant, problem

PATH = "/orchestr8/v1/notifications"
MINUTE = 60


class Outside:
    """A fake for all receivers. ``got`` holds (URL path, body, whether an address guard was used)."""

    def __init__(self):
        self.got, self.tries, self.refused, self.flaw = [], [], set(), ""

    async def __call__(self, settings, message, guard):
        await trio.lowlevel.checkpoint()
        self.tries.append(settings.address.path)
        if settings.address.path in self.refused:
            raise Unavailable("the server responded with status 500")
        self.got.append((settings.address.path, json.loads(message.body or b"{}"), guard is not None))
        return self.flaw

    def story(self, path):
        """Return the opened (+) and closed (-) problems of each message sent to ``path``."""
        bodies = (body for to, body, _ in self.got if to == path)
        return [
            [f"{sign}{each['hurts']}" for sign, key in (("+", "opened"), ("-", "closed")) for each in body[key]]
            for body in bodies
        ]


class Leader:
    """A notifier on the in-memory API. It reports the problems in the state plus those in ``problems``."""

    def __init__(self):
        self.api, self.outside, self.problems, self.is_full, self.asked = Api(), Outside(), [], False, 0
        deps = dataclasses.replace(self.api.deps, recent_status_fn=self._recent)
        self.notifier = Notifier(deps, self.outside, "m1", "https://m1:6443", ["10.70.0.0/16"])
        routes = {"notifications": NotificationRoute(self.notifier).answer}
        self.api.handler = ApiHandler(dataclasses.replace(deps, routes=ROUTES | routes))
        self.api.store.put(codec.from_builtins("Namespace", {"metadata": {"name": "kube-system"}}))

    async def _recent(self):
        now, self.asked = self.api.deps.clock.now(), self.asked + 1
        return RecentStatus(now, {}, by_id([*self.problems, *state_problems(self.api.store.view(), now)]))

    async def propose(self, txn):
        if self.is_full:
            raise StorageFull("the store is full")
        return await self.api.store.propose(txn)

    async def add(self, name, namespace="kube-system", **keys):
        await self.api.request("POST", f"{PATH}/{namespace}/{name}", {"url": f"https://example.org/{name}", **keys})

    async def having(self, minutes, *hurt, **more):
        self.problems = [problem(each, since=self.api.deps.clock.now(), **more) for each in hurt]
        await trio.sleep(minutes * MINUTE)


@asynccontextmanager
async def leading():
    leader = Leader()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leader.notifier.lead, leader)
        yield leader
        nursery.cancel_scope.cancel()


async def test_each_channel_is_notified_once_of_matching_problems(autojump_clock):
    async with leading() as leader:
        await trio.sleep(MINUTE)
        assert leader.asked == 0
        await leader.add("all")
        await leader.add("grave", severity="failure")
        await leader.add("chosen", namespaces="other")
        await leader.add("own", "default")
        await leader.having(0.4, "pod default/short")
        await leader.having(2, "node w1", "pod default/a", "pod other/b")
        revision = leader.api.store.revision
        await trio.sleep(10 * MINUTE)
        assert leader.api.store.revision == revision
        await leader.having(3, "node w1", severity=FAILURE)
        story = leader.outside.story
        opened, closed = ["+node w1", "+pod default/a", "+pod other/b"], ["-pod default/a", "-pod other/b"]
        assert story("/all") == [opened, ["+node w1"], closed]
        assert story("/grave") == [["+node w1"]]
        assert story("/chosen") == [["+pod other/b"], ["-pod other/b"]]
        assert story("/own") == [["+pod default/a"], ["-pod default/a"]]
        assert {path for path, _, is_guarded in leader.outside.got if is_guarded} == {"/own"}
        await leader.api.request("DELETE", f"{PATH}/default/own")
        await trio.sleep(MINUTE)
        assert len(record.stored_keys(leader.api.store.view())) == 3


async def test_flapping_problem_sends_four_messages_even_with_a_full_store(autojump_clock):
    async with leading() as leader:
        await leader.add("all")
        leader.is_full = True
        for _ in range(12):
            await leader.having(2, "node w1")
            await leader.having(10)
        assert leader.outside.story("/all") == [["+node w1"], ["-node w1"], ["+node w1"]]
        await leader.having(55)
        assert leader.outside.story("/all")[3:] == [["-node w1"]]


async def test_channel_is_reported_after_five_failures_and_later_catches_up(autojump_clock):
    async with leading() as leader:
        await leader.add("all")
        await leader.add("own", "default")
        leader.outside.refused.add("/own")
        await leader.having(6, "pod default/a")
        assert leader.outside.tries.count("/own") == 5
        (failing,) = state_problems(leader.api.store.view(), NOW)
        assert failing.text() == (
            "secret default/own: notifications cannot be delivered to this channel:"
            " the server responded with status 500."
            " Next: orchestr8 notify test own -n default  # after fixing the receiver; alerts resume within 5 m"
        )
        assert [each["state"] for each in (await leader.api.request("GET", PATH))["channels"]] == ["Working", "Failing"]
        leader.outside.refused.clear()
        await trio.sleep(8 * MINUTE)
        assert leader.outside.story("/own") == [["+pod default/a"]]
        assert leader.outside.story("/all") == [["+pod default/a"], ["+secret default/own"], ["-secret default/own"]]


async def test_state_follows_the_latest_attempt_or_test(autojump_clock):
    async def state():
        (channel,) = (await leader.api.request("GET", PATH))["channels"]
        return channel["state"], channel["error"]

    async def state_after_test():
        await leader.api.request("POST", f"{PATH}/kube-system/all/test")
        await trio.sleep(MINUTE)  # the leader must not overwrite the result
        return await state()

    failing = "Failing", "the server responded with status 500"
    async with leading() as leader:
        await leader.add("all")
        assert await state() == ("Idle", "")
        assert await state_after_test() == ("Working", "")
        leader.outside.refused.add("/all")
        await leader.having(1, "node w1")
        assert await state() == failing and not list(state_problems(leader.api.store.view(), NOW))
        leader.outside.refused.clear()
        await trio.sleep(2 * MINUTE)
        assert await state() == ("Working", "")
        leader.outside.refused.add("/all")
        assert await state_after_test() == failing
        leader.outside.refused.clear()
        await leader.having(5)
        assert await state() == ("Working", "")


async def test_slow_receivers_and_exceptions_do_not_block_other_channels(
    autojump_clock, monkeypatch, unexpected_errors
):
    take = Outside.__call__

    async def receive(outside, settings, *more):
        if settings.address.path == "/odd":
            raise KeyError("unforeseen")
        if "slow" in settings.address.path:
            await trio.sleep_forever()
        return await take(outside, settings, *more)

    monkeypatch.setattr(Outside, "__call__", receive)
    async with leading() as leader:
        for name, namespace in (*((f"slow{n}", "default") for n in range(4)), ("own", "other"), ("odd", "other")):
            await leader.add(name, namespace)
        leader.problems = [None]
        await trio.sleep(POLL_SECONDS + 1)
        await leader.having(1, "pod default/a")
        await leader.having(5, "pod default/a", "pod other/b")
        assert leader.outside.story("/own") == [["+pod other/b"], ["+secret other/odd"]]
    assert set(unexpected_errors.take()) == {"listing the problems for notifications", "a notification"}


def test_flood_of_workload_problems_does_not_hide_cluster_problems():
    alike = [problem(f"pod shop/p{number}") for number in range(50)]
    flood = [problem(f"pod n{number}/{'x' * 2000}") for number in range(1000)]
    notice = decide.next_notice(NotificationRecord(), by_id([*alike, *flood]), {}, NOW)
    assert sum(each.subject.namespace == "shop" for each in notice.opened.values()) == PROBLEMS_SHOWN
    assert len(notice.opened) + notice.untold == 1050
    reported = decide.after_delivery(NotificationRecord(), notice, NOW)
    assert len(msgspec.json.encode(reported)) < 2**19
    later = decide.next_notice(reported, by_id([*alike, *flood, problem("node w1")]), {}, NOW + dt.timedelta(hours=1))
    assert [each.hurts for each in later.opened.values()] == ["node w1"]


async def test_routes_require_secret_permissions_and_reveal_no_credentials():
    leader = Leader()
    api = leader.api
    await grant(api, "ann", "default", {"apiGroups": [""], "resources": ["secrets"], "verbs": ["*"]})
    await api.request("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "plain"}})

    async def statuses(namespace, **how):
        one = f"{PATH}/{namespace}/chat"
        asked = (("POST", one), ("GET", f"{PATH}?namespace={namespace}"), ("POST", f"{one}/test"), ("DELETE", one))
        answers = [await api.call(method, path, HOOK, **how) for method, path in asked]
        assert not any(b"KEY" in each.body or b'"data"' in each.body for each in answers)
        return [each.status for each in answers]

    assert await statuses("default", impersonate_user="ann") == [201, 200, 200, 200]
    assert await statuses("kube-system", impersonate_user="ann") == [403] * 4
    assert await statuses("default", impersonate_user="vera", impersonate_group="orchestr8:viewers") == [403] * 4
    assert [(body["test"], is_guarded) for _, body, is_guarded in leader.outside.got] == [(True, True)]
    assert (await api.call("DELETE", f"{PATH}/default/plain")).status == 404
    for namespace, status in (("default", 400), ("kube-system", 201)):
        assert (await api.call("POST", f"{PATH}/{namespace}/near", {"url": "http://127.0.0.1/"})).status == status


async def test_a_partial_delivery_fails_a_test_but_is_not_repeated(autojump_clock):
    async with leading() as leader:
        await leader.add("all")
        leader.outside.flaw = "the server rejected some recipients"
        await leader.having(10, "node w1")
        assert leader.outside.story("/all") == [["+node w1"]]
        assert (await leader.api.request("POST", f"{PATH}/kube-system/all/test"))["error"] == leader.outside.flaw


async def test_a_test_says_when_the_service_cannot_confirm_delivery():
    leader = Leader()
    await leader.add("plain")
    await leader.add("teams", url=TEAMS)
    plain, teams = [await leader.api.request("POST", f"{PATH}/kube-system/{name}/test") for name in ("plain", "teams")]
    assert (plain["note"], teams["error"]) == ("", "") and "delivery is not confirmed" in teams["note"]


async def test_a_login_in_the_url_appears_in_no_list_problem_record_or_log(autojump_clock, monkeypatch):
    log = CapturingLogger()
    monkeypatch.setattr("orchestr8.master.notifications.notifier.get_logger", lambda: log)
    async with leading() as leader:
        await leader.add("all", url="https://KEY:KEY@example.org/KEY", format="discord")
        leader.outside.refused.add("/KEY")
        await leader.having(6, "node w1")
        (listed,) = (await leader.api.request("GET", PATH))["channels"]
    view = leader.api.store.view()
    assert (listed["state"], listed["target"]) == ("Failing", "discord at example.org:443")
    shown = listed, list(state_problems(view, NOW)), [each.json for each in view.stored_list("ConfigMap")], log.calls
    assert all(shown) and "KEY" not in repr(shown)


async def test_a_heartbeat_is_called_every_minute_unless_something_has_failed(autojump_clock):
    async def calls_during(*hurt, **more):
        await leader.having(1, *hurt, **more)
        leader.outside.tries.clear()
        await trio.sleep(5 * MINUTE)
        return [leader.outside.tries.count(path) for path in ("/all", "/own")]

    async def states():
        return [(each["state"], each["error"]) for each in (await leader.api.request("GET", PATH))["channels"]]

    async with leading() as leader:
        await leader.add("all", format="heartbeat")
        await leader.add("own", "default", format="heartbeat")
        await trio.sleep(25)
        revision = leader.api.store.revision
        assert await calls_during("node w1", "pod default/a") == [5, 5] and leader.api.store.revision == revision
        assert {(path, is_guarded) for path, _, is_guarded in leader.outside.got} == {("/all", False), ("/own", True)}
        assert await calls_during("pod other/b", severity=FAILURE, outage=True) == [5, 5]
        assert await calls_during("pod default/a", severity=FAILURE, outage=True) == [5, 0]
        assert await calls_during("node w1", severity=FAILURE) == [0, 5]
        assert await states() == [("Paused", "node w1 has the failure Odd"), ("Working", "")]
        leader.outside.refused.add("/own")
        await leader.having(2)
        assert await states() == [("Working", "")] * 2
        await leader.having(3)
        assert (await states())[1] == ("Failing", "the server responded with status 500")
        leader.outside.refused.clear()
        assert await calls_during() == [5, 5] and await states() == [("Working", "")] * 2


async def test_a_heartbeat_for_the_cluster_needs_the_permission_to_see_its_status():
    leader, body = Leader(), {"url": "https://example.org/KEY", "format": "heartbeat"}
    for namespace, status in (("kube-system", 403), ("default", 201)):
        await grant(leader.api, "jo", namespace, {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create"]})
        answer = await leader.api.call("POST", f"{PATH}/{namespace}/alive", body, who=ClientCertificate("jo"))
        assert answer.status == status
    assert "KEY" not in str(await leader.api.request("GET", PATH))


async def test_a_heartbeat_survives_a_failover_and_stops_without_a_quorum(autojump_clock):
    async def calls_after_losing_the_leader():
        await world.masters[next(each.status().leader for each in world.stores() if each.leads)].kill()
        await trio.sleep(MINUTE)
        outside.tries.clear()
        await trio.sleep(2 * MINUTE)
        return len(outside.tries)

    outside = Outside()
    async with world_of(seed=1, masters=3, workers=0, deliver=outside) as world:
        await trio.sleep(MINUTE)
        channel = secret("alive", "default", url="https://example.org/alive", format="heartbeat")
        await world.stores()[0].propose(Txn("t", (), (Put(Key("Secret", "default", "alive"), codec.encode(channel)),)))
        assert [await calls_after_losing_the_leader() for _ in range(2)] == [2, 0]


async def test_status_metrics_and_notifications_agree_during_leader_and_quorum_loss(autojump_clock):
    outside = Outside()

    async def until(holds):
        with trio.fail_after(3 * MINUTE):
            while not holds():  # noqa: ASYNC110 - virtual
                await trio.sleep(1)

    async with world_of(seed=1, masters=3, workers=0, deliver=outside) as world:
        await until(lambda: len(world.api()) == 3 and all(not deps.ready_fn() for deps in world.api()))
        lost = made("PersistentVolumeClaim", metadata={"namespace": "default"}, status={"phase": "Lost"})
        objects = (secret("all", "kube-system", url="https://example.org/all"), lost)
        puts = (
            Put(Key(each.kind, each.metadata.namespace, each.metadata.name), codec.encode(each)) for each in objects
        )
        await world.stores()[0].propose(Txn("user", (), tuple(puts)))
        await until(lambda: outside.got)
        (reported,) = outside.got[0][1]["opened"]
        for deps in world.api():
            (shown,) = json.loads(json.dumps((await deps.status_fn())["problems"]))
            assert shown["since"] and {**shown, "since": reported["since"]} == reported
            text = (await ApiHandler(deps).handle(Request("GET", "/metrics", certificate=ADMIN))).body
            assert [e.labels["hurts"] for e in samples(text) if e.name == "orchestr8_problem"] == [reported["hurts"]]

        first = outside.got[0][1]["master"]
        await until(lambda: record.stored_keys(world.stores()[0].view()))
        await world.masters[first].kill()
        await until(lambda: len(outside.got) == 2)
        second = outside.got[1][1]["master"]
        await world.masters[second].kill()
        await until(lambda: len(outside.got) == 3)
        (last,) = world.masters.keys() - {first, second}
        assert outside.story("/all") == [[f"+{reported['hurts']}"], [f"+master {first}"], [f"+master {last}"]]
        assert outside.got[2][1]["opened"][0]["reason"] == "NoQuorum"


async def test_a_problem_is_announced_again_when_it_needs_another_remedy(autojump_clock):
    async def advising(minutes, remedy):
        leader.problems = [msgspec.structs.replace(first, cause=f"see {remedy}", remedy=f"orchestr8 {remedy}")]
        await trio.sleep(minutes * MINUTE)
        return len(leader.outside.story("/all"))

    async with leading() as leader:
        await leader.add("all")
        first = problem("application default/a", since=leader.api.deps.clock.now())
        assert await advising(2, "volume restore a") == 1
        await leader.having(0.3)
        assert await advising(0.3, "why a") == 1
        assert await advising(1, "scale deploy/a") == 2
        assert leader.outside.got[-1][1]["opened"][0]["remedy"] == "orchestr8 scale deploy/a"
        assert await advising(2, "scale deploy/b") == 2
        assert [await advising(1, each) for each in ("logs", "why") * 3] == [3, 4, 5, 5, 5, 5]
