"""Tests of the objects that the Ingress controller writes."""

from __future__ import annotations

import gzip
from itertools import islice, pairwise
from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.cluster.ingress_settings import IngressSettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.network.ingress import Ingress, IngressClass
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.ingress.classic import controller, routing, summaries
from orchestr8.master.ingress.proxy import backends, secret
from orchestr8.master.ingress.proxy.pods import haproxy_pod, node_proxies
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Update, UpdateStatus
from orchestr8.store.state import State
from orchestr8.store.view import Change
from tests.support.ingress.classic.annotated import endpoints
from tests.support.ingress.classic.objects import NOW, ingress, node, put, service, settings, view_of

WEB = ingress("web", ("h.com", "Prefix", "/", "a:80"))
A = service("a", "10.96.0.1")
NODES = (node("w1", "10.0.0.1", edge="yes"), node("w2", "10.0.0.2"))


def plan(*objects: dict[str, Any]) -> Plan:
    return controller.decide(view_of(*objects), Key("Ingress", "", ""), Moment(NOW, 0.0))


def running(name: str, *, ready: bool = True, **changed: Any) -> dict[str, Any]:
    pod: dict[str, Any] = codec.to_builtins(haproxy_pod(node_proxies(IngressSettings(**changed)), name))
    pod["metadata"]["uid"] = f"uid-{name}"
    condition = {"type": "Ready", "status": "True" if ready else "False"}
    return {**pod, "status": {"phase": "Running", "conditions": [condition]}}


def created(made: Plan, kind: type[Any]) -> list[Any]:
    return [write.obj for write in made.writes if isinstance(write, Create) and isinstance(write.obj, kind)]


def removed(made: Plan) -> list[str]:
    return [write.obj.metadata.name for write in made.writes if isinstance(write, Remove)]


def test_nothing_is_done_while_ingress_is_off() -> None:
    assert plan(WEB, A, *NODES) == Plan()


def test_enabling_ingress_creates_class_configuration_and_proxies() -> None:
    made = plan(settings(), WEB, A, *NODES)
    (own,) = created(made, IngressClass)
    assert own.spec.controller == "orchestr8.io/ingress"
    assert own.metadata.annotations == {"ingressclass.kubernetes.io/is-default-class": "true"}
    (config,) = created(made, Secret)
    assert b"10.96.0.1:80" in gzip.decompress(config.data["routes.tar.gz"])
    pods = created(made, Pod)
    assert [(pod.metadata.name, pod.spec.node_name, pod.spec.host_network) for pod in pods] == [
        ("ingress-w1", "w1", True),
        ("ingress-w2", "w2", True),
    ]
    assert [type(write.obj) for write in made.writes].index(Secret) < [type(w.obj) for w in made.writes].index(Pod)


def test_another_default_class_stays_the_default() -> None:
    other = {"kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": {"controller": "k8s.io/ingress-nginx"}}
    (own,) = created(plan(settings(), other, *NODES), IngressClass)
    assert own.metadata.annotations == {}


def test_node_selector_restricts_the_proxies() -> None:
    made = plan(settings(nodeSelector={"edge": "yes"}), running("w2"), *NODES)
    assert [pod.spec.node_name for pod in created(made, Pod)] == ["w1"] and removed(made) == ["ingress-w2"]


def test_failed_proxy_and_proxy_of_a_removed_node_are_deleted() -> None:
    failed = running("w1")
    failed["status"]["phase"] = "Failed"
    assert removed(plan(settings(), failed, running("w3"), *NODES)) == ["ingress-w1", "ingress-w3"]


def test_proxies_with_an_old_template_are_replaced_one_after_the_other() -> None:
    made = plan(settings(httpPort=81), running("w1"), running("w2"), *NODES)
    assert removed(made) == ["ingress-w1"]
    assert [write.grace_period_seconds for write in made.writes if isinstance(write, Remove)] == [2]
    made = plan(settings(httpPort=81), running("w1", http_port=81, ready=False), running("w2"), *NODES)
    assert removed(made) == []


def test_ingress_status_lists_nodes_with_a_ready_proxy() -> None:
    made = plan(settings(), WEB, A, running("w1"), running("w2", ready=False), *NODES)
    (status,) = [write.obj for write in made.writes if isinstance(write, UpdateStatus)]
    assert isinstance(status, Ingress) and status.status.load_balancer is not None
    assert [place.ip for place in status.status.load_balancer.ingress] == ["10.0.0.1"]


def test_converged_state_causes_no_writes() -> None:
    first = plan(settings(), WEB, A, running("w1"), running("w2"), *NODES)
    there = [codec.to_builtins(write.obj) for write in first.writes]
    objects = [each for each in there if each["kind"] != "Ingress"]
    (web,) = [each for each in there if each["kind"] == "Ingress"]
    assert plan(settings(), web, A, running("w1"), running("w2"), *NODES, *objects) == Plan()


def test_rule_change_updates_the_configuration_once_and_reports_problems() -> None:
    first = plan(settings(), WEB, A, running("w1"), running("w2"), *NODES)
    objects = [codec.to_builtins(write.obj) for write in first.writes if write.obj.kind != "Ingress"]
    changed = ingress("web", ("h.com", "Prefix", "/", "gone:80"))
    made = plan(settings(), changed, running("w1"), running("w2"), *NODES, *objects)
    (config,) = [write.obj for write in made.writes if isinstance(write, Update)]
    assert isinstance(config, Secret) and b"10.96.0.1" not in gzip.decompress(config.data["routes.tar.gz"])
    assert [note.message for note in made.events] == ["service shop/gone does not exist"]


def test_disabling_ingress_deletes_proxies_and_configuration() -> None:
    first = plan(settings(), WEB, A, running("w1"), running("w2"), *NODES)
    there = [codec.to_builtins(write.obj) for write in first.writes]
    made = plan(*there, A, running("w1"), running("w2"), *NODES)
    assert sorted(removed(made)) == ["ingress-w1", "ingress-w2", "orchestr8-ingress-haproxy"]
    (status,) = [write.obj for write in made.writes if isinstance(write, UpdateStatus)]
    assert msgspec.to_builtins(status.status) == {"loadBalancer": {}}


def test_warning_is_reported_once_without_a_reload() -> None:
    there = [settings(), A, running("w1"), running("w2"), *NODES]
    snippet = {"nginx.ingress.kubernetes.io/server-snippet": "gzip on;"}
    annotated = ingress("web", ("h.com", "Prefix", "/", "a:80"), annotations=snippet)
    (before,) = created(plan(*there, WEB), Secret)
    made = plan(*there, annotated, codec.to_builtins(before))
    assert [(each.reason, "server-snippet" in each.message) for each in made.events] == [("AnnotationIgnored", True)]
    (after,) = [write.obj for write in made.writes if isinstance(write, Update)]
    assert after.data["version"] == before.data["version"], "no reload"
    assert plan(*there, annotated, codec.to_builtins(after)).events == ()


def sites(domain: str) -> list[dict[str, Any]]:
    """Return 20 Ingresses whose rules no other test has left in a cache."""
    return [ingress(f"i{n}", (f"h{n}.{domain}", "Prefix", f"/{domain}/{n}", "a:80")) for n in range(20)]


def test_warm_up_handles_one_host_in_each_step_and_leaves_no_work_for_the_reconcile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls: list[str] = []

    def count(module: Any, name: str) -> None:
        original = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *args: calls.append(name) or original(*args))

    counted = {"_summarize": summaries, "merge_group": routing.sites, "http_lines": backends, "packed": secret}
    for name, module in counted.items():
        count(module, name)
    view = view_of(settings(), A, *NODES, *sites("steps.test"))
    done = [0, *(len(calls) for _ in controller.warm_caches(view))]
    assert set(calls) == set(counted) and calls.count("merge_group") == 20
    assert max(after - before for before, after in pairwise(done)) == 2, "a merge also renders its rule once"
    controller.decide(view, Key("Ingress", "", ""), Moment(NOW, 0.0))
    state_problems(view, NOW)
    assert len(calls) == done[-1]
    assert list(controller.warm_caches(view)) == []


@pytest.mark.parametrize("steps", range(0, 100, 9))
def test_changes_during_the_warm_up_reach_the_plan(steps: int) -> None:
    before, state = [settings(), A, *NODES, *sites("changes.test")], State(kinds.LEVEL)
    changes = [service("a", "10.96.0.2"), ingress("i3", ("h4.changes.test", "Prefix", "/new", "a:80"))]
    put(state, *before)
    warm_up = controller.warm_caches(state.view())
    list(islice(warm_up, steps))
    put(state, *changes)
    list(warm_up)
    assert controller.decide(state.view(), Key("Ingress", "", ""), Moment(NOW, 0.0)) == plan(*before, *changes)


def test_warm_up_keeps_no_old_versions_while_ingress_is_off() -> None:
    state = State(kinds.LEVEL)
    for path in ("/a", "/b", "/c"):
        put(state, ingress("web", ("h.com", "Prefix", path, "a:80")))
        list(controller.warm_caches(state.view()))
    assert len(summaries._latest) == 1


def foreign_proxy(name: str) -> dict[str, Any]:
    """Return a proxy pod that runs another program, as a restored backup may contain."""
    pod = running(name)
    pod["metadata"]["annotations"] = {"orchestr8.io/ingress-template": "527b9e68ad0e"}
    pod["spec"]["containers"][0]["name"] = "caddy"
    return pod


def test_proxy_of_another_program_is_removed_or_replaced() -> None:
    lacking = [node(name, f"10.0.0.{name[1]}", haproxy=False) for name in ("w1", "w2")]
    old = [settings(), foreign_proxy("w1"), foreign_proxy("w2")]
    assert removed(plan(*old, *lacking)) == ["ingress-w1", "ingress-w2"]
    assert removed(plan(*old, *NODES)) == ["ingress-w1"], "one node at a time"
    made = plan(settings(), foreign_proxy("w2"), *NODES)
    assert ([pod.spec.containers[0].name for pod in created(made, Pod)], removed(made)) == (["haproxy"], [])
    assert removed(plan(settings(), running("w1"), foreign_proxy("w2"), *NODES)) == ["ingress-w2"]


def test_node_without_haproxy_gets_no_proxy_and_is_reported() -> None:
    there = [settings(), *(node(name, f"10.0.0.{name[1]}", haproxy=False) for name in ("w1", "w2"))]
    assert created(plan(*there), Pod) == []
    causes = {
        each.hurts: each.cause for each in state_problems(view_of(*there), NOW) if each.reason == "HAProxyMissing"
    }
    assert list(causes) == ["node w1", "node w2"] and "serves no Ingresses" in causes["node w2"]


def test_endpoint_changes_matter_only_when_the_proxy_connects_to_pods() -> None:
    def wakes(*objects: dict[str, Any]) -> bool:
        view, key = view_of(endpoints("a", "10.70.1.2"), *objects), Key("EndpointSlice", "shop", "a-1")
        return bool(list(controller.affected(Change(1, key, None, view.stored(*key)), view)))

    sticky = ingress(
        "web", ("h.com", "Prefix", "/", "a:80"), annotations={"nginx.ingress.kubernetes.io/affinity": "cookie"}
    )
    assert (wakes(WEB, A), wakes(WEB, service("a", "None")), wakes(sticky, A)) == (False, True, True)


def test_large_routes_are_packed_by_a_step_for_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secret, "_INLINE_ROUTE_BYTES", 100)
    view = view_of(settings(), A, *NODES, *sites("large.test"))
    (work,) = filter(None, controller.warm_caches(view))
    assert not secret.fitting(controller.node_routes(view)).is_done
    work()
    monkeypatch.setattr(secret, "packed", lambda files: pytest.fail("packed again"))
    assert controller.decide(view, Key("Ingress", "", ""), Moment(NOW, 0.0)).writes
    assert list(controller.warm_caches(view)) == []
