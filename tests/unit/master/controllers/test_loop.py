from __future__ import annotations

import threading
from contextlib import asynccontextmanager
from datetime import timedelta
from types import SimpleNamespace

import msgspec
import pytest
import trio
import trio.testing

from orchestr8.api.core.events import Event
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.service import Endpoints, Service, ServicePort, ServiceSpec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet, ReplicaSetStatus
from orchestr8.errors import AlreadyExists, Conflict, Expired, Forbidden, LimitExceeded, OutcomeUnknown, Unavailable
from orchestr8.master.controller_registry import run_controllers
from orchestr8.master.controllers import Controller, loop, transactions
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.policy import cpu_shares
from orchestr8.store.command import Delete, Key, Put, Txn
from orchestr8.store.plan import Create, Plan, PlannedEvent, UpdateStatus
from orchestr8.util.clock import Clock
from tests.support.controllers.cluster import (
    EPOCH,
    LocalStore,
    World,
    deployment,
    key,
    node,
    pod,
    replica_set,
    template,
)
from tests.support.controllers.counting_clock import CountingClock

SHOP = Key("Namespace", "", "default")


class Beating:
    def last_seen(self, node: str) -> float:
        return trio.current_time()

    def expected_until(self, node: str) -> float:
        return 0.0


class Recording:
    """A controller that records when it is called and returns ``plan()``."""

    def __init__(self, plan=lambda: Plan(), pause_seconds=0.0, subjects=(), warm_caches=None):
        self.looks = []
        self._plan = plan
        self._pause_seconds = pause_seconds
        self._subjects = subjects
        self._warm_caches = warm_caches

    def controller(self):
        return Controller(
            name="recording",
            affected=lambda change, view: [change.key],
            all_keys=lambda view: (SHOP,),
            decide=self._decide,
            kinds=frozenset({"Namespace"}),
            pause_seconds=self._pause_seconds,
            subjects=self._subjects,
            warm_caches=self._warm_caches,
        )

    def _decide(self, view, key, now):
        self.looks.append((key.name, round(trio.current_time(), 3)))
        return self._plan()


@asynccontextmanager
async def running(world, *controllers, store=None, clock=None):
    store = store or LocalStore(world.state)
    async with trio.open_nursery() as nursery:
        clock = clock or Clock(EPOCH.timestamp())
        nursery.start_soon(loop.run, [each.controller() for each in controllers], store, store, clock, world.names)
        await trio.testing.wait_all_tasks_blocked()
        yield store
        nursery.cancel_scope.cancel()


async def test_all_keys_are_reconciled_at_startup_and_on_each_full_pass(autojump_clock):
    recording = Recording()
    async with running(World(), recording):
        assert recording.looks == [("default", 0.0)]
        await trio.sleep(loop.FULL_PASS_SECONDS + 1)
        assert recording.looks == [("default", 0.0), ("default", loop.FULL_PASS_SECONDS)]


async def test_other_controllers_run_during_a_warm_up_and_its_failure_does_not_stop_the_reconcile(autojump_clock):
    clock, other, other_looks = CountingClock(), Recording(), []

    def warm_caches(view):
        for _ in range(10):
            clock.worked_seconds += 0.02
            yield
        other_looks.extend(other.looks)
        assert not warming.looks
        raise ValueError("bug")

    warming = Recording(warm_caches=warm_caches)
    async with running(World(), warming, other, clock=clock):
        assert other_looks == warming.looks == [("default", 0.0)]


async def test_change_triggers_only_controllers_that_watch_its_kind(autojump_clock):
    recording = Recording()
    world = World()
    async with running(world, recording) as store:
        recording.looks.clear()
        await write(store, world, pod("a"))
        assert recording.looks == []
        await write(store, world, Namespace(metadata=ObjectMeta(name="shop", uid="u")))
        assert [name for name, _ in recording.looks] == ["shop"]


async def test_controller_watches_changes_only_while_its_subject_kind_exists(autojump_clock):
    recording, world = Recording(subjects=("Pod",)), World()
    async with running(world, recording) as store:
        recording.looks.clear()
        await write(store, world, Namespace(metadata=ObjectMeta(name="before", uid="u")))
        await write(store, world, Namespace(metadata=ObjectMeta(name="with", uid="v")), pod("a"))
        await store.propose(Txn("", (), (Delete(key(pod("a"))),)))
        await write(store, world, Namespace(metadata=ObjectMeta(name="after", uid="w")))
        assert [name for name, _ in recording.looks] == ["with"]


async def write(store, world, *objects):
    await store.propose(Txn("", (), tuple(Put(key(obj), codec.encode(obj)) for obj in objects)))
    await trio.testing.wait_all_tasks_blocked()


async def test_key_is_reconciled_at_the_requested_wake_time(autojump_clock):
    wishes = [5.0, 7.0]

    def plan():
        if not wishes:
            return Plan()
        return Plan(wake_at=EPOCH + timedelta(seconds=wishes.pop(0)))

    recording = Recording(plan)
    async with running(World(), recording):
        await trio.sleep(100)
        assert [at for _, at in recording.looks] == [0.0, 5.0, 7.0]


async def test_burst_of_changes_causes_one_reconcile_after_the_pause(autojump_clock):
    recording = Recording(pause_seconds=1.0)
    world = World()
    async with running(world, recording) as store:
        for _ in range(5):
            await trio.sleep(0.1)
            await write(store, world, world.get(Namespace, "default", ""))
        await trio.sleep(10)
        assert [at for _, at in recording.looks] == [0.0, 1.0]


def creating(*names):
    return lambda: Plan(tuple(Create(pod(name)) for name in names))


@pytest.mark.parametrize("error", [OutcomeUnknown("lost"), Unavailable("no leader")])
async def test_proposal_with_unknown_outcome_is_retried_with_the_same_request_id(autojump_clock, error):
    failures = [error, error]

    def refuse(txn):
        if failures:
            raise failures.pop()

    world = World()
    recording = Recording(creating("a"))
    async with running(world, recording, store=LocalStore(world.state, refuse)) as store:
        await trio.sleep(5)
        assert len({txn.request_id for txn in store.proposed}) == 1
        assert len(store.proposed) == 3
        assert len(recording.looks) == 1
        assert world.get(Pod, "a") is not None


async def test_proposal_is_retried_after_a_timeout(autojump_clock):
    class Silent(LocalStore):
        async def propose(self, txn):
            result = await super().propose(txn)
            if len(self.proposed) == 1:
                await trio.sleep_forever()
            return result

    world = World()
    async with running(world, Recording(creating("a")), store=Silent(world.state)) as store:
        await trio.sleep(20)
        assert len(store.proposed) == 2
        assert len({txn.request_id for txn in store.proposed}) == 1
        assert world.state.revision == 2


@pytest.mark.parametrize(("error", "at_most"), [(Conflict("changed"), 14), (LimitExceeded("full"), 8)])
async def test_rejected_plan_is_recomputed_with_backoff(autojump_clock, error, at_most):
    def refuse(txn):
        raise error

    world = World()
    recording = Recording(creating("a"))
    async with running(world, recording, store=LocalStore(world.state, refuse)) as store:
        await trio.sleep(30)
        assert 3 <= len(recording.looks) <= at_most
        store.refuse = None
        await trio.sleep(11)
        assert world.get(Pod, "a") is not None


def refusing_pods(make_error):
    def refuse(txn):
        if any(write.key.kind == "Pod" for write in txn.writes):
            raise make_error()

    return refuse


@pytest.mark.parametrize(
    ("make_error", "why"),
    [
        (lambda: AlreadyExists("pod a already exists"), "pod a already exists"),
        (lambda: Conflict(f"changed at {trio.current_time()}"), "another writer keeps changing the same objects"),
        (lambda: LimitExceeded("the store is full"), "the store is full"),
    ],
)
async def test_plan_that_keeps_failing_is_reported_in_one_event_at_most_once_a_minute(autojump_clock, make_error, why):
    world = World()
    async with running(world, Recording(creating("a")), store=LocalStore(world.state, refusing_pods(make_error))):
        await trio.sleep(9)
        assert world.list(Event) == []
        await trio.sleep(171)
    (event,) = world.list(Event)
    assert (event.type, event.reason, event.message) == ("Warning", "FailedReconcile", f"Cannot apply changes: {why}")
    assert (event.involved_object.name, event.source.component, event.count) == ("default", "recording", 3)


async def test_failing_plan_of_a_key_without_an_object_is_reported_on_its_first_write(autojump_clock):
    world = World()
    world.put(pod("a"))
    controller = Controller(
        "singleton", lambda *_: (), lambda view: [Key("Pod", "", "")], lambda *_: Plan((Create(pod("a")),))
    )
    async with running(world, SimpleNamespace(controller=lambda: controller)):
        await trio.sleep(30)
    assert [(each.involved_object.name, each.reason) for each in world.list(Event)] == [("a", "FailedReconcile")]


@pytest.mark.parametrize(
    ("error", "reasons"),
    [(Forbidden("denied"), ["FailedCreate", "FailedReconcile"]), (AlreadyExists("exists"), ["FailedReconcile"])],
)
async def test_fallback_is_written_when_a_plan_keeps_failing(autojump_clock, error, reasons):
    world = World()
    stale = world.change(world.put(replica_set()), status={"replicas": 3})
    counted = UpdateStatus(msgspec.structs.replace(stale, status=ReplicaSetStatus()))
    recording = Recording(lambda: Plan((Create(pod("a")), counted), fallback=(Create(pod("b")), counted)))
    async with running(world, recording, store=LocalStore(world.state, refusing_pods(lambda: error))):
        await trio.sleep(30)
    assert world.get(ReplicaSet, "web").status.replicas == 0
    assert sorted(each.reason for each in world.list(Event)) == reasons


async def test_denial_that_differs_each_time_does_not_defeat_the_backoff(autojump_clock):
    world, attempts = World(), []

    def deny():
        attempts.append(trio.current_time())
        assert len(attempts) < 20
        return Forbidden(f"attempt {len(attempts)}")

    def annotate(view, key, now, denial):
        return Plan((UpdateStatus(with_metadata(view.stored(*key).obj, annotations={"why": denial.message})),))

    controller = msgspec.structs.replace(Recording(creating("a")).controller(), after_denial=annotate)
    store = LocalStore(world.state, refusing_pods(deny))
    async with running(world, SimpleNamespace(controller=lambda: controller), store=store):
        await trio.sleep(30)
    assert world.view.stored(*SHOP).obj.metadata.annotations["why"] == f"attempt {len(attempts) - 1}"


async def test_repeated_planned_events_are_counted_in_one_event(autojump_clock):
    world = World()
    subject = world.put(pod("a"))
    recording = Recording(lambda: Plan(events=(PlannedEvent(subject, "Warning", "Odd", "this is odd"),)))
    async with running(world, recording) as store:
        for _ in range(3):
            await trio.sleep(1)
            await write(store, world, world.get(Namespace, "default", ""))
        await trio.sleep(1)
    (event,) = world.list(Event)
    assert event.count == 4
    assert (event.reason, event.type, event.message) == ("Odd", "Warning", "this is odd")
    assert (event.involved_object.name, event.involved_object.uid) == ("a", subject.metadata.uid)
    assert event.source.component == "recording"


async def test_expired_watch_is_restarted(autojump_clock):
    class Forgetful(LocalStore):
        watches = 0

        def watch(self, since_revision):
            self.watches += 1
            if self.watches == 1:
                raise Expired("too old")
            return super().watch(since_revision)

    recording = Recording()
    world = World()
    async with running(world, recording, store=Forgetful(world.state)) as store:
        assert store.watches == 2
        await write(store, world, Namespace(metadata=ObjectMeta(name="shop", uid="u")))
        assert recording.looks[-1][0] == "shop"


async def test_nothing_is_created_in_a_terminating_namespace(autojump_clock):
    world = World()
    world.put(with_metadata(world.get(Namespace, "default", ""), deletion_timestamp=EPOCH))
    async with running(world, Recording(creating("a"))) as store:
        assert store.proposed == []


async def test_deployment_and_service_are_created_rolled_out_and_deleted(autojump_clock):
    """Run all controllers together. The test acts as the nodes."""
    world = World()
    store = LocalStore(world.state)
    world.put(node("n1"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_controllers, store, store, Clock(EPOCH.timestamp()), world.names, Beating())
        selector = ServiceSpec(selector={"app": "web"}, ports=(ServicePort(port=80),))
        await write(store, world, *filled(world, Service(metadata=meta("web"), spec=selector), deployment(3)))
        await settled(store, world)
        assert len(world.list(Pod)) == 3
        assert world.get(Deployment, "web").status.available_replicas == 3
        service = world.get(Service, "web")
        assert service.spec.cluster_ip

        world.change(world.get(Deployment, "web"), spec={"template": template("web:2")})
        store.notify()
        await settled(store, world)
        assert {each.spec.containers[0].image for each in world.list(Pod)} == {"web:2"}
        assert [each.spec.replicas for each in sorted(world.list(ReplicaSet), key=lambda r: r.spec.replicas)] == [0, 3]

        for obj in (service, world.get(Deployment, "web")):
            world.remove(obj)
        store.notify()
        await settled(store, world)
        for kind in ("Pod", "ReplicaSet", "EndpointSlice", "Endpoints"):
            assert world.view.stored_list(kind) == []
        nursery.cancel_scope.cancel()


@pytest.mark.conformance("Service endpoint latency, thresholds")
async def test_endpoints_appear_promptly_for_each_of_many_services(autojump_clock):
    """Check only the delays that controllers add. Their CPU time is measured elsewhere."""
    world = World()
    store = LocalStore(world.state)
    world.set_ready(world.put(pod("web", on="n1")))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_controllers, store, store, Clock(EPOCH.timestamp()), world.names, Beating())
        spec = ServiceSpec(selector={"app": "web"}, ports=(ServicePort(port=80),))
        for number in range(100):
            await write(store, world, *filled(world, Service(metadata=meta(f"s{number}"), spec=spec)))
            for _ in range(200):
                if world.get(Endpoints, f"s{number}") is not None:
                    break
                await trio.sleep(0.1)
            assert world.get(Endpoints, f"s{number}") is not None, "not within 20 s"
        nursery.cancel_scope.cancel()


def meta(name):
    return ObjectMeta(name=name, namespace="default")


def filled(world, *objects):

    return [apply_defaults(with_metadata(obj, uid=world.names.uid(), creation_timestamp=EPOCH)) for obj in objects]


async def settled(store, world):
    """Wait until controllers have nothing left to do and every pod is ready."""
    for _ in range(100):
        before = world.state.revision
        await trio.sleep(1)
        for each in world.list(Pod):
            if not each.is_ready:
                world.set_ready(each)
        store.notify()
        if world.state.revision == before:
            return
    raise AssertionError("does not settle")


async def test_exception_in_a_reconcile_is_retried_without_stopping_the_loop(autojump_clock, unexpected_errors):
    def plan():
        if bug:
            raise ValueError(bug.pop())
        return Plan()

    bug = ["cannot read that"]
    recording = Recording(plan)
    async with running(World(), recording):
        await trio.sleep(20)
        assert recording.looks == [("default", 0.0), ("default", 10.0)]
    assert unexpected_errors.take() == ["the recording controller"]


@pytest.mark.parametrize("stage", ["affected", "decide", "admit"])
async def test_exception_for_one_object_is_reported_on_it_and_spares_the_others(
    autojump_clock, unexpected_errors, stage
):
    def check(current, name):
        if (current, name) == (stage, "bad"):
            raise RecursionError

    def affected(change, view):
        check("affected", change.key.name)
        return [change.key]

    def decide(view, key, now):
        check("decide", key.name)
        return Plan(()) if view.stored("Pod", "default", key.name) else Plan((Create(pod(key.name)),))

    async def admit(controller, txn):
        check("admit", txn.writes[0].key.name)
        return txn

    world = World()
    store = LocalStore(world.state)
    controller = Controller("buggy", affected, lambda view: (), decide, kinds=frozenset({"Deployment"}))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run, [controller], store, store, Clock(EPOCH.timestamp()), world.names, admit)
        await trio.sleep(1)
        world.put(with_metadata(deployment(), name="bad"))
        world.put(with_metadata(deployment(), name="good"))
        store.notify()
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert [each.metadata.name for each in world.list(Pod)] == ["good"]
    assert [(each.reason, each.involved_object.name) for each in world.list(Event)] == [("UnforeseenError", "bad")]
    assert unexpected_errors.take() == ["the buggy controller"]


async def test_large_plan_is_encoded_one_transaction_at_a_time(autojump_clock, monkeypatch):
    pods = [with_metadata(pod(f"p{number}"), annotations={"a": "x" * 200_000}) for number in range(40)]
    plans, world, ahead, encode = [Plan(tuple(map(Create, pods)))], World(), [], transactions.put

    def put(obj):
        ahead.append(len(ahead) - world.state.view().count("Pod"))
        return encode(obj)

    monkeypatch.setattr(transactions, "put", put)
    async with running(world, Recording(lambda: plans.pop() if plans else Plan())):
        await trio.sleep(1)
    assert world.state.view().count("Pod") == 40 and max(ahead) <= 10


@pytest.mark.parametrize("expensive_keys", [1, 8])
async def test_expensive_keys_share_their_namespaces_cpu_and_other_keys_do_not_wait(autojump_clock, expensive_keys):
    clock, world, seconds = CountingClock(), World(), 40
    costs = {Key("Pod", "greedy", f"big{n}"): 0.5 for n in range(expensive_keys)}
    costs |= {Key("Pod", "greedy", "small"): 0.001, Key("Pod", "modest", "big"): 0.1, Key("Node", "", "big"): 0.1}
    looks = {each: [] for each in costs}

    def decide(view, key, now):
        clock.worked_seconds += costs[key]
        looks[key].append(now.monotonic_seconds)
        return Plan(wake_at=now.wall + timedelta(seconds=1))

    store = LocalStore(world.state)
    controllers = [Controller(name, lambda change, view: (), lambda view: costs, decide) for name in ("a", "b")]
    costs = {each: cost / len(controllers) for each, cost in costs.items()}
    with trio.move_on_after(seconds - 0.5):
        await loop.run(controllers, store, store, clock, world.names)
    greedy = [each for each in costs if each.namespace == "greedy" and each.name != "small"]
    used = sum(costs[each] * len(looks[each]) for each in greedy)
    allowed = cpu_shares.SHARE * seconds + cpu_shares.BURST_SECONDS
    assert allowed - 1 <= used <= allowed + 0.5 * expensive_keys, "each key's last reconcile is not paid for yet"
    for each in costs.keys() - greedy:
        assert looks[each] == sorted([*range(seconds)] * 2)


def test_delay_of_an_expensive_key_is_bounded_and_its_debt_expires():
    shares = cpu_shares.CpuShares()
    assert shares.charge(SHOP, cpu_shares.BURST_SECONDS, 0.0) == 0
    assert shares.charge(SHOP, 1.0, 0.0) == 1 / cpu_shares.SHARE
    assert shares.charge(SHOP, 1_000.0, 0.0) == cpu_shares.DELAY_SECONDS_MAX
    assert shares.charge(SHOP, cpu_shares.BURST_SECONDS, 100.0) == 0


async def test_warm_up_runs_a_long_step_in_a_thread_and_repeats_it_after_a_change():
    threads = []

    def steps(view):
        if len(threads) < 2:
            yield lambda: threads.append(threading.current_thread())

    await warm_up(steps, World().state.view(), Clock())
    assert len(threads) == 2 and threading.current_thread() not in threads
