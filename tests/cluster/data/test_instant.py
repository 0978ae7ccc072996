"""A restore point is one instant on all nodes, and pauses no other application."""

from __future__ import annotations

from pathlib import Path

from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data.pauses import watching_pauses
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.manifests import container, deployment, service
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import claim, host, mount, node_of, of_claim, volume_of

# Each number goes to two volumes on one node and then to a third on the other, which acknowledges it.
_COUNT = "i=0; while i=$((i+1)); do echo $i >>/first/log; echo $i >>/second/log; echo $i; read ack || exit; done"
_SEND = f"echo '{_COUNT}' >/tmp/count; until nc store 9000 -e sh /tmp/count; do sleep 0.2; done"
_STORE = "echo 'while read i; do echo $i >>/third/log; echo; done' >/tmp/store; exec nc -ll -p 9000 -e sh /tmp/store"
_POINTS = 5


def _workload(name: str, application: str, node: str, script: str, *claims: str) -> Object:
    main = container(script, volumeMounts=[mount(each, f"/{each}") for each in claims])
    volumes, selector = [of_claim(each) for each in claims], {"kubernetes.io/hostname": node}
    document = deployment(name, replicas=1, containers=[main], volumes=volumes, nodeSelector=selector)
    document["metadata"]["labels"] = {APPLICATION_LABEL: application}
    return document


def test_point_is_one_instant_and_leaves_the_neighbour_alone(cluster: Cluster, space: Space) -> None:
    def on_node(claim_name: str, script: str) -> list[str]:
        volume = volume_of(space, claim_name)
        top = Path(volume["spec"]["local"]["path"], "../..")
        command = ["sh", "-c", f"cd -P {top} && {script}"]
        return host(cluster, node_of(volume)).run(command, check=False).stdout.split()

    def last_numbers(claim_name: str) -> list[int]:
        return list(map(int, on_node(claim_name, "tail -qn1 snapshot-auto-*/files/log")))

    def wait_for_a_write() -> None:
        before = on_node("third", "tail -n1 data/files/log")
        until("the writer continues", lambda: on_node("third", "tail -n1 data/files/log"), holds=before.__ne__)

    front = deployment("front", replicas=0)
    front["metadata"]["labels"] = {APPLICATION_LABEL: "shop"}
    space.create(*(claim(name, storageClassName="disk") for name in ("first", "second", "third", "other")))
    space.create(front, service("store", {"port": 9000}), _workload("store", "shop", "w2", _STORE, "third"))
    space.create(_workload("counter", "shop", "w1", _SEND, "first", "second"))
    space.create(_workload("blog", "blog", "w1", "while sleep 0.1; do date >>/other/log; done", "other"))
    (neighbour,), (counter,), _ = (space.live_pods(name, 1) for name in ("blog", "counter", "store"))
    wait_for_a_write()

    with watching_pauses(cluster, counter, neighbour) as (pauses, neighbours_pauses):
        for number in range(_POINTS):
            containers = [{"name": "web", "image": (WEB2, WEB)[number % 2]}]
            space.patch("Deployment", "front", {"spec": {"template": {"spec": {"containers": containers}}}})
            wait_for_a_write()
    print("pauses in ms:", [round(each * 1000) for each in pauses])
    assert pauses and not neighbours_pauses

    points = list(zip(*map(last_numbers, ("first", "second", "third")), strict=True))
    assert len(set(points)) == _POINTS
    assert all(third + 1 >= first >= second >= third for first, second, third in points), points
    assert last_numbers("other") == [] and "SnapshotsApart" not in {each["reason"] for each in space.objects("Event")}
