"""Compare with kube-scheduler: CSI volume limits and storage capacity must block the same pods."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio

from orchestr8.api.storage.volume import SELECTED_NODE
from tests.cluster.api import Api
from tests.kubernetes.scheduler import NODE, Get, for_case, kube_scheduler, ours, reason, theirs
from tests.kubernetes.server import Server
from tests.support.kubernetes.storage_scheduling import CASES, DRIVER, PLACED, SPACE, objects, pod, storage, unbound
from tests.support.scheduler.devices import Manifest

DRIVERS = [
    each for case in CASES for each in for_case(case, [{"name": DRIVER, "nodeID": "n", "allocatable": {"count": 2}}])
]
CSI_NODE = storage("CSINode", NODE, spec={"drivers": DRIVERS})


def outcome(get: Get, written: Manifest) -> str | None:
    """Count a pod as placed once its claims have a selected node: kube-scheduler binds only after provisioning."""
    now = get(written)
    names = (each["persistentVolumeClaim"]["claimName"] for each in written["spec"]["volumes"])
    claims = (get({**unbound(""), "metadata": {"name": name, "namespace": SPACE}}) for name in names)
    is_chosen = any(SELECTED_NODE in each["metadata"].get("annotations", {}) for each in claims)
    return PLACED if now["spec"].get("nodeName") or is_chosen else reason(now)


@pytest.fixture(scope="module")
def scheduler_api(kubernetes_server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    created = [CSI_NODE, *(each for case in CASES for each in objects(case))]
    with kube_scheduler(kubernetes_server, tmp_path_factory.mktemp("scheduler"), SPACE, created) as api:
        yield api


@pytest.mark.parametrize("case", CASES)
async def test_both_schedulers_block_the_same_pods(
    scheduler_api: Api, case: str, autojump_clock: trio.abc.Clock
) -> None:
    _, claims, expected = CASES[case]
    pods = for_case(case, [pod(str(number), each) for number, each in enumerate(claims)])
    assert await ours([CSI_NODE, *objects(case)], pods, outcome) == theirs(scheduler_api, pods, outcome) == expected
