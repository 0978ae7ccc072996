"""Tests of the order in which conflicting operations run."""

from __future__ import annotations

import itertools

from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import CHANGES, CLAIM, CLUSTER, NEEDS, NODE, STOPS, Use
from orchestr8.master.operations.conflicts import Demand, find_blockers

REBOOTS = Use(CLUSTER, "reboots", CHANGES)
NODES = st.sampled_from(["w1", "w2", "w3"])
USES = st.builds(Use, st.just(CLAIM), st.sampled_from("xy"), st.sampled_from([NEEDS, CHANGES])) | NODES.map(
    lambda name: Use(NODE, name, NEEDS)
)
# A namespace, and what the operation wants in each of its stages.
REQUESTS = st.one_of(
    st.tuples(st.sampled_from(["a", "b"]), st.lists(USES, min_size=1, max_size=4).map(lambda uses: [tuple(uses)])),
    st.tuples(st.just("kube-system"), st.lists(NODES, min_size=1).map(lambda names: [stopping(*names)])),
    st.tuples(st.just("kube-system"), st.lists(NODES, min_size=1, max_size=3).map(lambda names: rebooting(names))),
)


def stopping(*nodes):
    return tuple(Use(NODE, name, STOPS) for name in nodes)


def rebooting(nodes):
    return [(REBOOTS, *stopping(name)) for name in nodes]


def demand(number, namespace, held=(), wanted=()):
    meta = ObjectMeta(name=str(number), namespace=namespace, uid=str(number))
    return Demand(meta, "", (number, 0), held, wanted, is_cluster_wide=namespace == "kube-system")


def clash(first, first_uses, second, second_uses):
    return any(
        (one.kind, one.name) == (other.kind, other.name)
        and (one.kind != CLAIM or first.meta.namespace == second.meta.namespace)
        and {one.access, other.access} not in ({NEEDS}, {STOPS})
        for one, other in itertools.product(first_uses, second_uses)
    )


def awaited(*demands):
    return {int(uid): int(each.demand.meta.uid) for uid, each in find_blockers(demands).items()}


@given(st.lists(REQUESTS, max_size=10), st.randoms(use_true_random=False))
def test_every_operation_runs_in_order_and_never_beside_a_conflicting_one(requests, random):
    arriving, stages, live = list(enumerate(requests)), {}, {}
    while arriving or live:
        blockers = find_blockers(random.sample(list(live.values()), len(live)))
        assert blockers == find_blockers(live.values()), "a new leader would decide differently"
        able = [number for number, each in live.items() if each.meta.uid not in blockers]
        assert able or not live, "deadlock"
        if (number := random.choice(able + [None] * bool(arriving))) is None:
            number, (namespace, (first, *stages[number])) = arriving.pop(0)
            live[number] = demand(number, namespace, wanted=first)
        elif (own := live[number]).wanted:
            for other in (each for each in live.values() if each is not own):
                assert not clash(own, own.wanted, other, other.held)
                may_be_passed = own.held or (other.is_cluster_wide and not own.is_cluster_wide)
                assert other.rank > own.rank or may_be_passed or not clash(own, own.wanted, other, other.wanted)
            live[number] = own._replace(held=(*own.held, *own.wanted), wanted=())
        elif stages[number]:
            live[number] = own._replace(held=(REBOOTS,), wanted=stages[number].pop(0)[1:])
        else:
            del live[number]


def test_waiting_drain_holds_back_only_the_namespace_that_it_waits_for():
    node = (Use(NODE, "w1", NEEDS),)
    hung, drain = demand(1, "a", held=node), demand(2, "kube-system", wanted=stopping("w1"))
    later = demand(3, "a", wanted=node), demand(4, "b", wanted=node)
    assert awaited(hung, drain, *later) == {2: 1, 3: 2}
    assert awaited(drain, *later) == {3: 2, 4: 2}


def test_readers_do_not_starve_a_writer():
    read, write = (Use(CLAIM, "x", NEEDS),), (Use(CLAIM, "x", CHANGES),)
    demands = demand(1, "a", held=read), demand(2, "a", wanted=write), demand(3, "a", wanted=read)
    assert awaited(*demands, demand(4, "b", wanted=write)) == {2: 1, 3: 2}
