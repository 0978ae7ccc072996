"""Tests that compare the incremental per-domain counts with a naive implementation, on small clusters."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Affinity, Pod, PodAffinityTerm, TopologySpreadConstraint
from orchestr8.master.scheduler.cycle import schedule
from tests.support.scheduler.affinity.pods import HOST, ZONE, asking, even, to
from tests.support.scheduler.cluster import cluster, node, waiting

Placed = list[tuple[Pod, Node]]


def means(term: PodAffinityTerm | TopologySpreadConstraint, owner: Pod, other: Pod) -> bool:
    assert term.label_selector is not None
    namespaces = getattr(term, "namespaces", ()) or (owner.metadata.namespace,)
    wanted = term.label_selector.match_labels.items()
    return other.metadata.namespace in namespaces and wanted <= other.metadata.labels.items()


def together(one: Node, other: Node, key: str) -> bool:
    here = one.metadata.labels.get(key)
    return here is not None and here == other.metadata.labels.get(key)


def affinity(pod: Pod) -> Affinity:
    assert pod.spec.affinity is not None
    return pod.spec.affinity


def near(pod: Pod) -> tuple[PodAffinityTerm, ...]:
    return affinity(pod).pod_affinity.required_during_scheduling_ignored_during_execution  # type: ignore[union-attr]


def apart(pod: Pod) -> tuple[PodAffinityTerm, ...]:
    return affinity(pod).pod_anti_affinity.required_during_scheduling_ignored_during_execution  # type: ignore[union-attr]


def may_go(new: Pod, on: Node, there: Placed, nodes: list[Node]) -> bool:
    for other, where in there:
        if any(means(term, new, other) and together(on, where, term.topology_key) for term in apart(new)):
            return False
        if any(means(term, other, new) and together(on, where, term.topology_key) for term in apart(other)):
            return False
    terms = near(new)
    friends = [(other, where) for other, where in there if all(means(term, new, other) for term in terms)]
    if not all(any(together(on, where, term.topology_key) for _, where in friends) for term in terms):
        known = any(term.topology_key in where.metadata.labels for _, where in friends for term in terms)
        labelled = all(term.topology_key in on.metadata.labels for term in terms)
        if known or not labelled or not all(means(term, new, new) for term in terms):
            return False
    return _is_even(new, on, there, nodes)


def _is_even(new: Pod, on: Node, there: Placed, nodes: list[Node]) -> bool:
    must = [each for each in new.spec.topology_spread_constraints if each.when_unsatisfiable == "DoNotSchedule"]
    counting = [each for each in nodes if all(rule.topology_key in each.metadata.labels for rule in must)]
    for rule in must:
        key = rule.topology_key
        if key not in on.metadata.labels:
            return False
        counts = {each.metadata.labels[key]: 0 for each in counting}
        for other, where in there:
            if where in counting and means(rule, new, other):
                counts[where.metadata.labels[key]] += 1
        fewest = min(counts.values(), default=0) if len(counts) >= (rule.min_domains or 1) else 0
        if counts.get(on.metadata.labels[key], 0) + means(rule, new, new) - fewest > rule.max_skew:
            return False
    return True


keys = st.sampled_from([HOST, ZONE, ZONE])
apps = st.sampled_from(["web", "web", "db"])
terms = st.lists(
    st.builds(to, keys, apps, namespaces=st.sampled_from([(), (), ("default", "team"), ("team",)])), max_size=2
)
spreads = st.lists(
    st.builds(
        even,
        keys,
        st.integers(1, 2),
        must=st.sampled_from([True, True, False]),
        app=apps,
        min_domains=st.sampled_from([None, 2, 4]),
    ),
    max_size=2,
)
nothing = st.just([])
pods_strategy = st.lists(
    st.fixed_dictionaries(
        {
            "near": nothing | terms,
            "apart": nothing | nothing | terms,
            "spread": nothing | nothing | spreads,
            "likes": nothing | st.lists(st.tuples(st.integers(1, 100), st.builds(to, keys, apps)), max_size=2),
            "labels": st.builds(lambda app: {"app": app}, apps),
            "namespace": st.sampled_from(["default", "default", "team"]),
            "owner": st.sampled_from(["", "rs"]),
            "on": st.sampled_from(["", "", "n0", "n1", "n2"]),
        }
    ),
    min_size=1,
    max_size=9,
)
nodes_strategy = st.lists(st.tuples(st.booleans(), st.sampled_from(["", "x", "y", "z"])), min_size=3, max_size=6)


def made_of(nodes: list[tuple[bool, str]], pods: list[dict[str, Any]]) -> tuple[list[Node], list[Pod]]:
    hosts = [node(f"n{i}", zone=zone, labels={HOST: f"n{i}"} if named else {}) for i, (named, zone) in enumerate(nodes)]
    return hosts, [asking(f"p{i}", preempts=False, **each) for i, each in enumerate(pods)]


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(nodes_strategy, pods_strategy, st.data())
def test_feasible_nodes_match_the_naive_definition(
    some: list[tuple[bool, str]], asked: list[dict[str, Any]], data: st.DataObject
) -> None:
    """Check after each change too, because cached counts must follow pods that move, are removed or are relabelled."""
    nodes, pods = made_of(some, asked)
    made = cluster(nodes, pods)
    by_name = {each.metadata.name: each for each in nodes}
    for _ in range(3):
        there = [(each, by_name[each.spec.node_name]) for each in pods if each.spec.node_name]
        for facts in waiting(made):
            new = next(each for each in pods if each.metadata.name == facts.name)
            judge = made.affinity_evaluator(facts)
            passing = {each.name for each in made.nodes() if judge is None or judge.passes(each)}
            assert passing == {each.metadata.name for each in nodes if may_go(new, each, there, nodes)}
        index = data.draw(st.integers(0, len(pods) - 1))
        old, change = pods[index], data.draw(st.sampled_from(["move", "label", "remove"]))
        if change == "remove" and len(pods) > 1:
            made.remove_pod(old.metadata.namespace, old.metadata.name)
            del pods[index]
            continue
        labels = {"app": data.draw(apps)} if change == "label" else old.metadata.labels
        on = data.draw(st.sampled_from([None, "n0", "n2"])) if change == "move" else old.spec.node_name
        pods[index] = msgspec.structs.replace(
            old,
            metadata=msgspec.structs.replace(old.metadata, labels=labels),
            spec=msgspec.structs.replace(old.spec, node_name=on),
        )
        made.put_pod(pods[index])


@settings(max_examples=100, deadline=None)
@given(nodes_strategy, pods_strategy)
def test_placements_are_valid_and_no_schedulable_pod_is_left(
    some: list[tuple[bool, str]], asked: list[dict[str, Any]]
) -> None:
    nodes, pods = made_of(some, asked)
    made = cluster(nodes, pods)
    by_name = {each.metadata.name: each for each in nodes}
    by_pod = {each.metadata.name: each for each in pods}
    there = [(each, by_name[each.spec.node_name]) for each in pods if each.spec.node_name]
    while bindings := schedule(waiting(made), made).placements:
        for binding in bindings:
            new, on = by_pod[binding.pod.name], by_name[binding.node_name]
            assert may_go(new, on, there, nodes)
            there.append((new, on))
            made.put_pod(
                msgspec.structs.replace(new, spec=msgspec.structs.replace(new.spec, node_name=on.metadata.name))
            )
    for facts in waiting(made):
        assert not any(may_go(by_pod[facts.name], each, there, nodes) for each in nodes)
