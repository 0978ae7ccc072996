"""Tests of what root on the worker w1 can do with that node's certificate, through the API and through RPC."""

from __future__ import annotations

import contextlib
import json
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from orchestr8.api.pods.mirror_pods import MIRROR
from orchestr8.errors import Forbidden, Unauthenticated, Unavailable
from orchestr8.pki import ca, certificates
from orchestr8.store.command import Key, Put, Txn, encode_command
from tests.cluster.api import NODES, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import config_map, container, pod
from tests.cluster.space import Object, Space
from tests.cluster.strangers import Stranger
from tests.cluster.trust.attempts import Caller, encoded, marker
from tests.cluster.volumes.objects import gone
from tests.cluster.watcher import watching

HOSTNAME = "kubernetes.io/hostname"


@pytest.fixture
def w1(cluster: Cluster) -> Caller:
    return Caller(cluster, Stranger(cluster).worker_identity(cluster.lab["w1"]))


@pytest.fixture
def m2(cluster: Cluster) -> Caller:
    """Return a client with a master's certificate, to show that a request works for a caller who may send it."""
    return Caller(cluster, Stranger(cluster).master_identity(cluster.lab["m2"]))


@pytest.fixture
def mirror(cluster: Cluster, here: Space) -> Iterator[Object]:
    """Yield the mirror of a static pod of w1. Root on a worker can create such a pod in any namespace."""
    path, host = "/etc/orchestr8/manifests/planted.json", cluster.lab["w1"]
    never_starts = container() | {"image": "absent:1", "imagePullPolicy": "Never"}
    host.write(path, json.dumps(_static(here, "planted", never_starts)))
    try:
        yield here.pod_when("planted-w1", "is mirrored", bool)
    finally:
        host.run(["rm", path])
    gone(here, "Pod", "planted-w1")


def _static(here: Space, name: str, main: Object, **spec: Any) -> Object:
    return pod(name, main, **spec) | {"metadata": {"name": name, "namespace": here.name, "uid": "static"}}


def _reference(obj: Object) -> dict[str, str]:
    return {field: obj["metadata"][field] for field in ("namespace", "name", "uid")}


def _token_request(obj: Object) -> dict[str, object]:
    return {**_reference(obj), "audience": "", "seconds": 3600}


# -- reading ----------------------------------------------------------------------------------------------------------


@pytest.mark.cannot("read other Secrets")
def test_api_gives_a_node_only_the_secrets_of_its_pods(w1: Caller, here: Space) -> None:
    secrets = here.path("Secret")
    for path in (f"{secrets}/{{}}", f"{secrets}?fieldSelector=metadata.name%3D{{}}"):
        assert encoded(marker("on-w1")) in w1.ask(f"GET {path.format('on-w1')}")[1]
        assert w1.ask(f"GET {path.format('on-w2')}")[0] == 403
    for path in (
        secrets,
        f"{secrets}?watch=1",
        "/api/v1/secrets?fieldSelector=metadata.name%3Don-w1",
        here.path("Pod", "on-w2", "log"),
        f"{here.path('Pod', 'on-w2', 'exec')}?command=env&stdout=1",
        here.path("Pod", "on-w2:8080", "proxy/value"),
        f"{NODES}/w2/proxy/pods",
        "/orchestr8/v1/backups",
    ):
        assert w1.ask(f"GET {path}")[0] == 403, path


@pytest.mark.cannot("read other Secrets")
def test_assignments_hold_only_the_secrets_of_the_nodes_pods(w1: Caller, here: Space) -> None:
    params = {"revision": 0, "node": "w2"}
    assignments = w1.read("node.assignments", params, is_last=lambda message: not message.get("more"))
    assert encoded(marker("on-w1")) in assignments
    assert encoded(marker("on-w2")) not in assignments


@pytest.mark.cannot("read other Secrets")
@pytest.mark.three_masters
def test_node_cannot_read_through_the_methods_of_masters(cluster: Cluster, w1: Caller, m2: Caller, here: Space) -> None:
    revision = int(here.get("Secret", "on-w2")["metadata"]["resourceVersion"])
    history = ("history.entries", {"after": revision - 1, "until": revision})
    assert "on-w2" in m2.read(*history)
    with pytest.raises(Forbidden):
        w1.read(*history)

    assert b"PRIVATE KEY" in m2.call("pki.authorities")
    with pytest.raises(Forbidden):
        w1.call("pki.authorities")

    logs = {"node": "w2", "method": "pod.logs", "params": {"uid": here.get("Pod", "on-w2")["metadata"]["uid"]}}
    relayed = ""
    for master in cluster.masters:
        with pytest.raises(Forbidden):
            w1.at(master).read("master.worker_stream", logs)
        with contextlib.suppress(Unavailable):  # w2 is connected to only one of the masters
            relayed += m2.at(master).read("master.worker_stream", logs)
    assert marker("log") in relayed


@pytest.mark.cannot("read other Secrets")
def test_node_gets_tokens_only_for_pods_that_were_assigned_to_it(w1: Caller, here: Space, mirror: Object) -> None:
    assert w1.call("node.token", _token_request(here.get("Pod", "on-w1")))["token"]
    disguise = {"metadata": {"annotations": {MIRROR: None}}}
    code, _ = w1.ask(f"PATCH {here.path('Pod', 'planted-w1', 'status')}", disguise)
    for other in (here.get("Pod", "on-w2"), mirror):
        with pytest.raises(Forbidden):
            w1.call("node.token", _token_request(other))
    assert code == 403
    assert w1.ask(f"POST {here.path('ServiceAccount', 'default', 'token')}", {"spec": {}})[0] == 403


@pytest.mark.cannot("read other Secrets")
def test_node_cannot_assign_itself_a_pod_that_uses_a_secret(w1: Caller, here: Space) -> None:
    volumes = [{"name": "secret", "secret": {"secretName": "on-w2"}}]
    thief = _static(here, "thief-w1", container(), volumes=volumes, nodeName="w1")
    assert w1.ask(f"POST {here.path('Pod')}", thief)[0] == 403
    (refusal,) = w1.call("node.mirror_pods", {"pods": [json.dumps(thief).encode()]})["refused"]
    assert "spec.volumes[0]: a static pod may not refer to API objects" in refusal
    assert w1.ask(f"GET {here.path('Secret', 'on-w2')}")[0] == 403


# -- writing ----------------------------------------------------------------------------------------------------------


@pytest.mark.cannot("change other objects")
def test_api_lets_a_node_change_only_itself_and_its_pods(cluster: Cluster, w1: Caller, here: Space) -> None:
    def annotate(path: str, value: str | None) -> int:
        return w1.ask(f"PATCH {path}", {"metadata": {"annotations": {"trust": value}}})[0]

    for path in (f"{NODES}/w1", here.path("Pod", "on-w1", "status")):
        assert annotate(path, marker("write")) == 200
        assert marker("write") in str(cluster.api.get(path))
        assert annotate(path, None) == 200
    for path in (
        *(f"{NODES}/w2", f"{NODES}/w2/status", here.path("Pod", "on-w2"), here.path("Pod", "on-w2", "status")),
        *(here.path("Secret", "on-w1"), f"/api/v1/namespaces/{here.name}"),
        *("/api/v1/namespaces/default/services/kubernetes", "/apis/rbac.authorization.k8s.io/v1/clusterroles/edit"),
    ):
        assert annotate(path, marker("write")) == 403, path
        assert marker("write") not in str(cluster.api.get(path))
    for path in (f"{NODES}/w2", here.path("Pod", "on-w2"), here.path("Secret", "on-w1")):
        assert w1.ask(f"DELETE {path}")[0] == 403, path
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "on-w2"}}
    assert w1.ask(f"POST {here.path('Pod', 'on-w2', 'eviction')}", eviction)[0] == 403


@pytest.mark.cannot("use up the pod range")
def test_reported_addresses_leave_subnets_for_new_nodes(cluster: Cluster, w1: Caller) -> None:
    own = cluster.api.get(f"{NODES}/w1")["status"]["addresses"]
    claimed = [{"type": "ExternalIP", "address": f"10.70.{number}.9"} for number in range(256)]
    cluster.processes["w1-worker"].send_signal(signal.SIGSTOP)  # it would correct the report; the fixture resumes it
    assert w1.ask(f"PATCH {NODES}/w1/status", {"status": {"addresses": own + claimed}})[0] == 200
    cluster.api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "late"}})
    try:
        until("it has a subnet", lambda: cluster.api.get(f"{NODES}/late")["spec"].get("podCIDR"), holds=bool)
    finally:
        cluster.api.request("DELETE", f"{NODES}/late")
        w1.ask(f"PATCH {NODES}/w1/status", {"status": {"addresses": own}})


@pytest.mark.cannot("change other objects")
def test_node_can_report_only_on_its_own_pods(cluster: Cluster, w1: Caller, here: Space) -> None:
    """The real workers soon overwrite a forged status, so only a watch reliably shows which one was stored."""

    def report(name: str) -> list[str]:
        reported = here.get("Pod", name)
        status = json.dumps(reported["status"] | {"message": marker("report")}).encode()
        response = w1.call("node.status", {"pods": [{**_reference(reported), "status": status}]})
        return [each["code"] for each in response["refused"]]

    def forged() -> set[str]:
        return {event["object"]["metadata"]["name"] for event in watcher.events if marker("report") in str(event)}

    with watching(cluster.api, cluster.masters[0], here.path("Pod")) as watcher:
        assert report("on-w2") == [Forbidden.code]
        assert report("on-w1") == []
        assert until("a forged status is stored", forged, holds=bool) == {"on-w1"}


@pytest.mark.cannot("change other objects")
@pytest.mark.three_masters
def test_node_cannot_propose_a_write_as_masters_do(cluster: Cluster, w1: Caller, here: Space) -> None:
    leader = cluster.lab[cluster.leader()]
    follower = next(host for host in cluster.masters if host is not leader)
    proposed = config_map("proposed", value=marker("proposal"))
    proposed["metadata"] |= {"namespace": here.name, "uid": "proposed"}
    write = Put(Key("ConfigMap", here.name, "proposed"), json.dumps(proposed).encode())
    params = {"commands": [encode_command(Txn("", (), (write,)))]}

    with pytest.raises(Forbidden):
        w1.at(leader).call("raft.propose", params)
    assert marker("proposal") not in str(here.objects("ConfigMap"))
    Caller(cluster, Stranger(cluster).master_identity(follower), leader).call("raft.propose", params)
    assert marker("proposal") in str(here.objects("ConfigMap"))


# -- impersonating ----------------------------------------------------------------------------------------------------


@pytest.mark.cannot("impersonate another node")
def test_node_cannot_speak_under_another_name(cluster: Cluster, w1: Caller, here: Space) -> None:
    read, as_w2 = f"GET {here.path('Secret', 'on-w2')}", ("system:node:w2", "system:nodes")
    read_as_w2 = ("get", "--raw", here.path("Secret", "on-w2"), f"--as={as_w2[0]}", f"--as-group={as_w2[1]}")
    assert encoded(marker("on-w2")) in cluster.kubectl(*read_as_w2)
    assert w1.ask(read, impersonate_user=as_w2[0], impersonate_group=as_w2[1])[0] == 403
    with pytest.raises(Forbidden, match="cannot register node w2"):
        w1.call("node.register", {"node": json.dumps(cluster.api.get(f"{NODES}/w2")).encode()})


@pytest.mark.cannot("impersonate another node")
def test_node_gets_certificates_only_for_its_own_name(cluster: Cluster, w1: Caller) -> None:
    own, other = (Stranger(cluster).worker_identity(host) for host in cluster.workers)
    subject = certificates.kubelet_server("w2", ["w2", cluster.lab["w2"].ip])
    request = certificates.signing_request(ca.key_from_pem(own.key_pem), subject)

    renewed = w1.call("pki.renew", {"certificate_pem": own.certificate_pem, "csr_pem": request})
    assert certificates.read(renewed["certificate_pem"]).name == "system:node:w1"
    with pytest.raises(Unauthenticated, match="must be signed by the key"):
        w1.call("pki.renew", {"certificate_pem": other.certificate_pem, "csr_pem": request})
    serving = certificates.read(w1.call("kubelet.certificate", {"csr_pem": request})["certificate_pem"])
    assert (serving.name, serving.addresses) == ("system:node:w1", ("w1",))


@pytest.mark.cannot("impersonate another node")
def test_node_cannot_patch_in_the_hostname_that_locates_another_nodes_volumes(cluster: Cluster, w1: Caller) -> None:
    for path in (f"{NODES}/w1?dryRun=All", f"{NODES}/w1/status?dryRun=All"):
        assert marker("label") in w1.ask(f"PATCH {path}", {"metadata": {"labels": {"trust": marker("label")}}})[1]
        assert w1.ask(f"PATCH {path}", {"metadata": {"labels": {HOSTNAME: "w2"}}})[0] == 403


@pytest.mark.cannot("impersonate another node")
def test_node_cannot_register_with_the_hostname_of_another_node(cluster: Cluster, w1: Caller) -> None:
    node = cluster.api.get(f"{NODES}/w1")
    node["metadata"]["labels"][HOSTNAME] = "w2"
    cluster.stop("w1", "worker")  # a registration takes over the node's session; the fixture restarts the worker
    w1.call("node.register", {"node": json.dumps(node).encode()})
    assert cluster.api.get(f"{NODES}/w1")["metadata"]["labels"][HOSTNAME] == "w1"
