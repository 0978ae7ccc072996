"""Observe when the cgroups of pods are frozen."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.cluster import Cluster
from tests.cluster.lab import cgroups
from tests.cluster.space import Object


def _freezer_of(cluster: Cluster, pod: Object) -> Path:
    container_id = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
    name = "cgroup.freeze" if cgroups.is_unified() else "freezer.state"
    groups = (each for top in cgroups.directories_of(cluster.lab.id) for each in top.rglob(f"libpod-{container_id}*"))
    return next(each / name for each in groups if (each / name).exists())


@contextmanager
def watching_pauses(cluster: Cluster, *pods: Object) -> Iterator[list[list[float]]]:
    """Yield a list for each pod, which receives the seconds of each of its pauses."""

    def watch(freezer: Path, pauses: list[float]) -> None:
        since = None
        while not done.wait(0.001):
            if freezer.read_text().strip() not in ("THAWED", "0"):
                since = since or time.monotonic()
            elif since:
                pauses.append(time.monotonic() - since)
                since = None

    done, found = threading.Event(), [[] for _ in pods]
    with ThreadPoolExecutor(len(pods)) as threads:
        watchers = threads.map(watch, [_freezer_of(cluster, each) for each in pods], found)
        try:
            yield found
        finally:
            done.set()
        list(watchers)
