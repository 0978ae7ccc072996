"""A sample crashing pod, the path of promtool, and a parser of Prometheus metrics."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from tests import ROOT
from tests.support.problems.listing import OWNED, condition, made

PROMTOOL = ROOT / ".tmp" / "promtool" / "usr" / "bin" / "promtool"
CRASHING = {
    "name": "c",
    "restartCount": 4,
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    "lastState": {"terminated": {"reason": "OOMKilled", "exitCode": 137}},
}
POD = made(
    "Pod",
    metadata=OWNED,
    spec={
        "nodeName": "w1",
        "containers": [{"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "250m", "memory": "1Ki"}}}],
        "volumes": [{"name": "data", "ephemeral": {}}],
    },
    status={"phase": "Running", "conditions": [condition("Ready", "False")], "containerStatuses": [CRASHING]},
)


def samples(text):
    return [sample for family in text_string_to_metric_families(text.decode()) for sample in family.samples]
