"""An application whose three volumes on two nodes show whether a copy of them is of one instant."""

from __future__ import annotations

from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.manifests import container, deployment, service
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import claim, mount, of_claim

CLAIMS = "first", "second", "third"
# Each number goes to two volumes on one node and then to a third on the other, which acknowledges it.
_COUNT = "i=0; while i=$((i+1)); do echo $i >>/first/log; echo $i >>/second/log; echo $i; read ack || exit; done"
_SEND = f"echo '{_COUNT}' >/tmp/count; until nc store 9000 -e sh /tmp/count; do sleep 0.2; done"
_STORE = "echo 'while read i; do echo $i >>/third/log; echo; done' >/tmp/store; exec nc -ll -p 9000 -e sh /tmp/store"


def workload(name: str, application: str, node: str, script: str, *claims: str) -> Object:
    main = container(script, volumeMounts=[mount(each, f"/{each}") for each in claims])
    volumes, selector = [of_claim(each) for each in claims], {"kubernetes.io/hostname": node}
    document = deployment(name, replicas=1, containers=[main], volumes=volumes, nodeSelector=selector)
    document["metadata"]["labels"] = {APPLICATION_LABEL: application}
    return document


def start_chain(space: Space, second: str = "disk") -> None:
    """``second`` is the class of the second claim."""
    space.create(*(claim(name, storageClassName=second if name == "second" else "disk") for name in CLAIMS))
    space.create(service("store", {"port": 9000}), workload("store", "shop", "w2", _STORE, "third"))
    space.create(workload("counter", "shop", "w1", _SEND, "first", "second"))
