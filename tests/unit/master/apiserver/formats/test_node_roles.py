"""Tests of the roles in the table of nodes."""

from tests.support.apiserver.local_api import Api

NODES = "/api/v1/nodes"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


async def test_roles_follow_the_masters_and_add_no_labels(api: Api) -> None:
    labels = {"node-role.kubernetes.io/edge": "", "node-role.kubernetes.io/worker": ""}
    for metadata in ({"name": "m1"}, {"name": "w1"}, {"name": "w2", "labels": labels}):
        await api.request("POST", NODES, {"metadata": metadata})
    rows = (await api.call("GET", NODES, accept=TABLE)).value["rows"]
    assert [row["cells"][2] for row in rows] == ["control-plane,worker", "worker", "edge,worker"]
    (master,) = (await api.call("GET", f"{NODES}/m1", accept=TABLE)).value["rows"]
    assert master["cells"][2] == "control-plane,worker"
    assert not master["object"]["metadata"].get("labels")
