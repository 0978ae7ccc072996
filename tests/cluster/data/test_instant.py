"""A restore point is one instant on all nodes, and pauses no other application."""

from __future__ import annotations

from pathlib import Path

from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data.chain import CLAIMS, start_chain, workload
from tests.cluster.data.pauses import watching_pauses
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.manifests import deployment
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, host, node_of, volume_of

_POINTS = 5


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
    space.create(front, claim("other", storageClassName="disk"))
    start_chain(space)
    space.create(workload("blog", "blog", "w1", "while sleep 0.1; do date >>/other/log; done", "other"))
    (neighbour,), (counter,), _ = (space.live_pods(name, 1) for name in ("blog", "counter", "store"))
    wait_for_a_write()

    with watching_pauses(cluster, counter, neighbour) as (pauses, neighbours_pauses):
        for number in range(_POINTS):
            containers = [{"name": "web", "image": (WEB2, WEB)[number % 2]}]
            space.patch("Deployment", "front", {"spec": {"template": {"spec": {"containers": containers}}}})
            wait_for_a_write()
    print("pauses in ms:", [round(each * 1000) for each in pauses])
    assert pauses and not neighbours_pauses

    points = list(zip(*map(last_numbers, CLAIMS), strict=True))
    assert len(set(points)) == _POINTS
    assert all(third + 1 >= first >= second >= third for first, second, third in points), points
    assert last_numbers("other") == [] and "SnapshotsApart" not in {each["reason"] for each in space.objects("Event")}
