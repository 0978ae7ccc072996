"""In-process benchmark of the problem list and /metrics: ``python -m tests.bench.monitoring [PODS]``."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable

import trio

from orchestr8.api import kinds
from orchestr8.api.meta import with_metadata
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.apiserver.request_metrics import RequestMetrics
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.status.report import cluster_status
from tests.support.apiserver.local_api import Api
from tests.support.master.status import ALL_THERE, LEADER, MEMBERS
from tests.support.metrics.endpoint import POD
from tests.support.problems.listing import NOW, condition, made

_RUNS = {"name": "c", "ready": True, "state": {"running": {}}}
_WELL = {"phase": "Running", "conditions": [condition("Ready", "True")], "containerStatuses": [_RUNS]}


class _LongestStep(trio.abc.Instrument):
    seconds = _started = 0.0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._started = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        self.seconds = max(self.seconds, time.thread_time() - self._started) if self._started else 0.0


def _milliseconds(work: Callable[[], object]) -> float:
    started = time.thread_time()
    work()
    return round(1000 * (time.thread_time() - started), 2)


async def _measure(pods: int) -> dict[str, float]:
    api, figures = Api(), {"pods": float(pods)}
    for name, pod in (("all crashing", POD), ("all well", made("Pod", spec={"nodeName": "w1"}, status=_WELL))):
        for number in range(pods):
            api.store.put(with_metadata(pod, name=f"web-{number}"))
        for state in ("changed", "unchanged"):
            figures[f"status ms, {name}, {state}"] = _milliseconds(
                lambda: cluster_status(LEADER, MEMBERS, ALL_THERE, api.store.view(), now=NOW, first_seen={})
            )
        if pod is POD:
            trio.lowlevel.add_instrument(longest := _LongestStep())
            started = time.thread_time()
            figures["/metrics MB"] = round(len((await api.call("GET", "/metrics?objects=true")).body) / 1e6, 1)
            figures["/metrics ms"] = round(1000 * (time.thread_time() - started))
            await trio.lowlevel.checkpoint()
            figures["/metrics, longest step ms"] = round(1000 * longest.seconds, 1)
    counts, asked = RequestMetrics(), (Request("GET", "/"), ResourceTarget(kinds.by_name("Pod"), "a", "b"), 200, 0.001)
    figures["counting a request, µs"] = _milliseconds(lambda: [counts.count(*asked) for _ in range(1000)])
    return figures


if __name__ == "__main__":
    print(json.dumps(trio.run(_measure, int(sys.argv[1]) if sys.argv[1:] else 5000), indent=2, ensure_ascii=False))
