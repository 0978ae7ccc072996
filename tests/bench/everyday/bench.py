"""The cluster that the rows share, and the yardstick for their targets."""

from __future__ import annotations

import compileall
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from tests import ROOT
from tests.bench.figures import Figure, Series
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.inside import entered
from tests.cluster.space import Space
from tests.support.cluster.planned_work.shop import Shop

_YARDSTICK_SECONDS = 0.43
_YARDSTICK_ROUNDS = 7


class Bench:
    """``yardstick`` has the times of `run` plus `wait` for one pod."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.yardstick = [self._time_one_pod() for _ in range(1 + _YARDSTICK_ROUNDS)][1:]  # the first pulls the image

    def create_shop(self, namespace: str) -> Shop:
        """Return a shop in a new namespace, with its database but without its site."""
        self.cluster.cli("create", "namespace", namespace)
        shop = Shop(self.cluster, Space(self.cluster.api, namespace), self.cluster.workers[0].ip)
        shop.create_database()
        return shop

    def figure(self, name: str, seconds: Sequence[float], target_seconds: float, *beside: Series) -> Figure:
        """Return a row whose target is scaled to this machine."""
        scale = statistics.median(self.yardstick) / _YARDSTICK_SECONDS
        return Figure(name, "s", seconds, target_seconds * scale, beside=beside)

    def _time_one_pod(self) -> float:
        cli, pods = self.cluster.cli, "/api/v1/namespaces/default/pods"
        seconds = timed(cli, "run", "yardstick", f"--image={registry.WEB}")
        seconds += timed(cli, "wait", "pod/yardstick", "--for=condition=Ready")
        cli("delete", "pod", "yardstick", "--grace-period=1")
        until("the pod is gone", lambda: self.cluster.api.items(pods), holds=lambda found: not found)
        return seconds


@contextmanager
def open_bench() -> Iterator[Bench]:
    """Start the cluster with its proxy. The caller runs on the lab's network."""
    compileall.compile_dir(ROOT / "orchestr8", quiet=1)  # as in an installed version
    with Lab(hosts=["one"], registry=True) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        with ingress_enabled(cluster), entered(lab.segment):
            yield Bench(cluster)


def timed(command: Callable[..., object], *arguments: str) -> float:
    started = time.monotonic()
    command(*arguments)
    return time.monotonic() - started
