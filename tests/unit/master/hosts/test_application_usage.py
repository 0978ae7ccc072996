"""Tests of how an application's usage is added up, and of who may read it."""

from __future__ import annotations

import functools

from orchestr8.api.storage.claim_usage import claim_key
from orchestr8.master.history.application_releases import read_releases
from orchestr8.master.hosts import application_usage
from orchestr8.rpc.methods.sites import SitesParams
from orchestr8.rpc.methods.workers import UsageSeries
from tests.support.apiserver.read_access import ANN, allow_ann
from tests.support.history.cluster import HistoryApi


def test_successive_pods_are_not_added_up_but_concurrent_ones_are():
    totals = application_usage._UsageTotals(SitesParams({}, 100, 3, 2, {}))
    for uid, first_minute, cores, amounts in (
        ("old", 99, [9.0, 1.0], [900, 100]),  # its first minute precedes the period
        ("new", 101, [3.0, 1.0], [120, 100]),
        ("worker", 102, [0.5, 0.5], [30, 30]),  # in the current minute, only this pod has a sample
        (claim_key("n", "data"), 102, [0.0], [7]),
    ):
        totals._add(UsageSeries(uid, 60 * first_minute, [cores, amounts]))
    assert totals.figures(103) == {
        "cpuCores": [2.0, 1.5, None],
        "memoryBytes": [120, 130, None],
        "diskBytes": [None, 7, None],
        "latest": {"cpuCores": 1.5, "memoryBytes": 130, "diskBytes": 7},
    }


async def test_route_needs_the_application_and_the_metrics_of_its_namespace():
    async def status(namespace):
        return (await api.call("GET", f"/orchestr8/v1/app-usage/{namespace}/shop", **ANN)).status

    application, metrics = ("ops.orchestr8.io", "applications"), ("metrics.k8s.io", "pods")
    for rules, expected in (((application,), 403), ((metrics,), 403), ((application, metrics), 404)):
        api = HistoryApi()
        api.serve(
            **{"app-usage": functools.partial(application_usage.answer, functools.partial(read_releases, api.history))}
        )
        for rule in rules:
            await allow_ann(api, *rule)
        assert (await status("default"), await status("other")) == (expected, 403)
