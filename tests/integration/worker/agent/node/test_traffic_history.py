"""Tests of the sites' metrics with Prometheus' own checker."""

from __future__ import annotations

import subprocess

from orchestr8.worker.agent.node.traffic_history import SiteCounts
from tests.support.ingress.traffic import counts, line
from tests.support.metrics.endpoint import PROMTOOL


def test_metrics_pass_promtool():
    site, history = "default/a.lab/web", SiteCounts({})
    history.add_lines(line(site, 100, counts(5, 1)) + line(site, 101, counts(2, seconds=1.0)), 101)
    assert b"orchestr8_site_requests_total" in history.metrics()
    subprocess.run([PROMTOOL, "check", "metrics"], input=history.metrics(), check=True)
