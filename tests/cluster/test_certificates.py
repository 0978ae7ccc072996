"""Tests of CA rotation under load and host failures, and of certificate revocation, on a dedicated cluster."""

from __future__ import annotations

import http.client
import json
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from orchestr8.client import access
from tests.cluster.api import NODES, Api, Refused, Unreachable, is_ready, until
from tests.cluster.cluster import API_PORT, KUBECTL, ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import registry
from tests.cluster.manifests import STAYS, config_map, deployment, service
from tests.cluster.space import Space
from tests.cluster.traffic import answering, traffic

pytestmark = pytest.mark.three_masters

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
KUBELET_PORT = 10250
_PATIENCE_SECONDS = 30


@pytest.fixture(scope="module")
def own(session_lab_of: MakeLab) -> Iterator[Cluster]:
    masters, workers = ("m1", "m2", "m3"), ("w1", "w2")
    with session_lab_of(*masters, *workers, registry=True) as lab, Cluster(lab, masters, workers) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


def kubeconfig(cluster: Cluster, master: str, file: str, *words: str) -> Path:
    path = cluster.lab.directory / file
    path.write_text(cluster.lab[master].run([ORCHESTR8, "kubeconfig", *words]).stdout)
    return path


def kubectl(cluster: Cluster, config: Path) -> str:
    """Return the stdout and stderr of `kubectl get nodes` with this kubeconfig."""
    command = f"HOME={cluster.lab.directory} {KUBECTL} --kubeconfig {config} get nodes -o name 2>&1 || true"
    return cluster.lab.outside(["sh", "-c", command])


def as_root(cluster: Cluster, master: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a CLI command on a master, with root's kubeconfig."""
    config = cluster.lab.directory / f"{master}-root.kubeconfig"
    if not config.exists():
        kubeconfig(cluster, master, config.name)
    environment = ["env", f"KUBECONFIG={config}", f"HOME={cluster.lab.directory}"]
    return cluster.lab[master].run([*environment, ORCHESTR8, *words], timeout_seconds=240)


@contextmanager
def writing(cluster: Cluster, config: Path, masters: Sequence[str]) -> Iterator[None]:
    """Write to these masters round-robin, with a new connection each time and no retries. No write may fail."""
    apis = [Api(cluster.inside, config).at(cluster.lab[name].ip) for name in masters]
    stopping, outcomes = threading.Event(), []

    def write() -> None:
        while not stopping.wait(0.1):
            body = {**config_map(""), "metadata": {"generateName": "load-"}}
            try:
                apis[len(outcomes) % len(apis)].request(
                    "POST", "/api/v1/namespaces/default/configmaps", body, timeout_seconds=_PATIENCE_SECONDS
                )
                outcomes.append("")
            except (Refused, Unreachable) as error:
                outcomes.append(str(error))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
        until("every master was written to", lambda: len(outcomes), holds=lambda sent: sent > len(apis), seconds=60)
    finally:
        stopping.set()
        thread.join()
    assert not any(outcomes), [each for each in outcomes if each]


class SingleConnection:
    """A client that uses a single connection and never reconnects."""

    def __init__(self, cluster: Cluster, config: Path, host: str, port: int) -> None:
        context = access.ssl_context(access.load([config]))
        self._connection = http.client.HTTPSConnection(cluster.lab[host].ip, port, context=context, timeout=30)
        cluster.inside(self._connection.connect)
        self._connection.auto_open = 0

    def status(self, path: str) -> int:
        self._connection.request("GET", path)
        answer = self._connection.getresponse()
        answer.read()
        return answer.status

    def close(self) -> None:
        self._connection.close()


@pytest.mark.slow
def test_the_ca_is_rotated_under_load_while_the_leader_dies(own: Cluster) -> None:
    here = Space(own.api, "default")
    # On a slow machine, w2's worker stays dead for long enough to make its node NotReady.
    here.create(deployment("web", replicas=2, tolerations=STAYS), service("web"))
    pods = here.live_pods("web", 2)
    address = here.address("web")
    until("the pods answer", lambda: answering(own.lab["w1"], address, 4), holds=lambda names: "" not in names)
    leader = own.leader()
    first, second = (each.name for each in own.masters if each.name != leader)
    old = kubeconfig(own, first, "old", "--admin", "jo")
    kubeconfig(own, first, "unused", "--viewer", "vera")
    kubeconfig(own, first, f"{first}-root.kubeconfig")  # in advance: the rotation waits only briefly for the dead w2
    with traffic(own.lab["w1"], address, patience_seconds=10) as requests:
        with writing(own, old, [first, second]):
            own.kill("w2", "worker")
            as_root(own, first, "cert", "rotate-ca", "--no-wait")
            until("the new CA exists", lambda: own.api.get("/orchestr8/v1/certificates")["authorities"][1:], holds=bool)
            own.kill(leader, "master")
            output = as_root(own, first, "cert", "rotate-ca").stdout
            assert "has a certificate from the new CA" in output and "\n  jo, vera\n" in output
            assert f"--shut-out {leader},w2" in output
            assert "CA is being rotated" in as_root(own, first, "status").stderr
            # It restarts without the new CA, like a master that has just joined or missed the whole rotation.
            own.lab[leader].run(["rm", "-f", "/var/lib/orchestr8/master/pki/authorities.json"])
            own.start_master(leader)
            own.start_worker("w2")
            until(
                "the restarted hosts have caught up",
                lambda: own.api.get("/orchestr8/v1/certificates")["rotation"]["line"],
                holds=lambda line: line.startswith("both CAs are trusted"),
                seconds=120,
            )
            own.wait_masters()
        new = kubeconfig(own, second, "new", "--admin", "jo")
        assert kubectl(own, old).split() == kubectl(own, new).split() == ["node/w1", "node/w2"]
        kept = SingleConnection(own, old, first, API_PORT)
        assert kept.status(NODES) == 200
        own.api, own.kubeconfig = Api(own.inside, new), new
        own.kill(leader, "master")  # it misses the removal of the old CA, and must recover unaided
        with writing(own, new, [first, second]):
            assert "have dropped the old CA" in as_root(own, first, "cert", "rotate-ca", "--finish").stdout
            own.start_master(leader)
            own.wait_masters()
        until("more than 20 requests are sent", requests.refresh, holds=lambda seen: seen.sent > 20, seconds=60)
    assert not requests.failed
    assert kept.status(NODES) == 401
    kept.close()
    assert "unknown authority" in kubectl(own, old) and "node/w2" in kubectl(own, new)
    report = until(
        "all hosts have dropped the old CA",
        lambda: own.api.get("/orchestr8/v1/certificates"),
        holds=lambda report: report["rotation"]["finished"] and all("issuer" in each for each in report["hosts"]),
        seconds=90,
    )
    (authority,) = report["authorities"]
    assert {each["issuer"] for each in report["hosts"]} == {authority["name"]}
    assert authority["name"] in own.cli("cert", "status")
    after = Space(own.api, "default").live_pods("web", 2)
    assert [each["status"]["containerStatuses"] for each in after] == [
        each["status"]["containerStatuses"] for each in pods
    ]
    _ask_as_pod(own, pods[0]["metadata"]["name"])


def _ask_as_pod(cluster: Cluster, pod: str) -> None:
    files = until(
        "the pod's ca.crt contains a single CA",
        lambda: cluster.kubectl("exec", pod, "--", "cat", f"{ACCOUNT}/ca.crt", f"{ACCOUNT}/token", check=False),
        holds=lambda text: text.count("BEGIN CERTIFICATE") == 1,
        seconds=90,
        step=0.3,
    )
    ca_pem, _, token = files.rpartition("\n")
    config = json.loads(cluster.kubectl("config", "view", "--raw", "-o", "json"))
    (cluster.lab.directory / "pod-ca.crt").write_text(ca_pem)
    config["clusters"][0]["cluster"] = {
        "server": config["clusters"][0]["cluster"]["server"],
        "certificate-authority": str(cluster.lab.directory / "pod-ca.crt"),
    }
    config["users"][0]["user"] = {"token": token}
    (cluster.lab.directory / "pod").write_text(json.dumps(config))
    assert 'User "system:serviceaccount:default:default" cannot list' in kubectl(cluster, cluster.lab.directory / "pod")


def test_revocation_ends_access_on_open_connections(own: Cluster) -> None:
    ann = kubeconfig(own, "m1", "ann", "--user", "ann", "--group", "system:masters")
    api, kubelet = SingleConnection(own, ann, "m2", API_PORT), SingleConnection(own, ann, "w1", KUBELET_PORT)
    assert (api.status(NODES), kubelet.status("/pods")) == (200, 200)
    connection, watch = Api(own.inside, ann).open_stream(own.lab["m3"].ip, f"{NODES}?watch=1")
    connection.sock.settimeout(_PATIENCE_SECONDS)
    own.cli("cert", "revoke", "ann")
    assert (api.status(NODES), kubelet.status("/pods")) == (401, 401)
    with pytest.raises(http.client.IncompleteRead):  # a clean end would look like a complete response
        watch.read()
    for each in (api, kubelet, connection):
        each.close()
    assert "You must be logged in" in kubectl(own, ann)
    assert "node/w1" in kubectl(own, kubeconfig(own, "m3", "ann", "--user", "ann", "--group", "system:masters"))
    output = as_root(own, "m2", "cert", "revoke", "kubernetes-admin", "--force").stdout
    assert "has a new certificate" in output and "w1" in as_root(own, "m2", "get", "nodes").stdout
    own.kubeconfig = own.lab.directory / "m2-root.kubeconfig"
    own.api = Api(own.inside, own.kubeconfig)


def test_revoked_and_shut_out_node_can_rejoin(own: Cluster) -> None:
    own.cli("cert", "revoke", "system:node:w2")
    log = own.lab.directory / "w2-worker.log"
    until("w2 is rejected", log.read_text, holds=lambda text: "may not use node.register" in text)
    until("w2 is not ready", lambda: own.api.get(f"{NODES}/w2"), holds=lambda node: not is_ready(node), seconds=90)
    output = as_root(own, "m2", "cert", "rotate-ca", "--overlap", "0", "--shut-out", "w2").stdout
    assert "the old CA was dropped" in output and "join ADDRESS TOKEN --force`:\n  w2\n" in output
    own.kubeconfig = own.lab.directory / "m2-root.kubeconfig"
    own.api = Api(own.inside, own.kubeconfig)
    own.kill("w2", "worker")  # its log repeats a message only ten times a minute
    own.start_worker("w2")
    until(
        "w2 distrusts the masters",
        log.read_text,
        holds=lambda text: "is not a master of this cluster" in text,
        seconds=90,
    )
    own.kill("w2", "worker")
    own.cli("delete", "node", "w2")
    own.join("w2", own.cli("token", "create").strip() + " --force")
    own.start_worker("w2")
    own.wait_nodes()
