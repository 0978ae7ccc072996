"""Sets up the symlink attack of swapping.py on a cluster in the lab."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.lab.registry import BUSYBOX
from tests.cluster.lab.segment import LabFailed
from tests.support.volumes.swapping import SwapAttack

LOCAL_VOLUMES = "/var/lib/orchestr8/worker/volumes"


def swap_attack(cluster, space, node, volumes, tmp_path):
    return SwapAttack(
        cli=lambda *words: cluster.cli(*words, "-n", space.name, timeout_seconds=180),
        kubectl=lambda *words: cluster.kubectl("-n", space.name, *words),
        on_node=lambda script: cluster.lab[node].run(["sh", "-c", script]).stdout,
        wait=lambda what, poll: until(what, poll, holds=bool, seconds=120, step=0.2),
        failure=LabFailed,
        image=BUSYBOX,
        node=node,
        volumes=str(volumes),
        local_directory=tmp_path,
        scratch=str(tmp_path),
    )
