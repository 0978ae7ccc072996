"""Custom address ranges reach every master, and the pod range can be widened as `status` advises."""

from __future__ import annotations

import json

import pytest

from tests.cluster.api import NODES, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab

_REASONS = {"PodRangesScarce", "PodRangeUnsuitable", "AddressRangesDiffer"}


def _set_pod_range(host, cidr):
    host.run(["mkdir", "-p", "/etc/orchestr8/master.d"])
    text = f'[network]\ncluster_cidr = "{cidr}"\nservice_cidr = "10.100.0.0/16"\n'
    host.write("/etc/orchestr8/master.d/network.toml", text, 0o644)


def _wait_for_problems(cluster, *expected):
    def reasons():
        return {each["reason"] for each in json.loads(cluster.cli("status", "-o", "json"))["problems"]} & _REASONS

    until(f"status reports {expected}", reasons, holds=lambda found: found == {*expected}, seconds=120, step=1)


@pytest.mark.slow
def test_joined_master_uses_the_custom_range_until_it_is_widened():
    with Lab(hosts=["m1", "m2", "w1", "w2"]) as lab, Cluster(lab, ["m1", "m2"], ["w1", "w2"]) as cluster:
        _set_pod_range(lab["m1"], "10.80.0.0/23")
        cluster.start_masters()
        if cluster.leader() != "m2":
            cluster.cli("master", "transfer-leadership", "--to=m2")
        cluster.start_workers()
        assert {each["spec"]["podCIDR"] for each in cluster.api.items(NODES)} == {"10.80.0.0/24", "10.80.1.0/24"}
        _wait_for_problems(cluster, "PodRangesScarce")

        for name, problems in (("m1", ["AddressRangesDiffer"]), ("m2", [])):
            _set_pod_range(lab[name], "10.80.0.0/21")
            cluster.stop(name, "master")
            cluster.start_master(name)
            cluster.wait_masters()
            _wait_for_problems(cluster, *problems)
        cluster.api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "w3"}})
        subnet = until(
            "w3 has a subnet", lambda: cluster.api.get(f"{NODES}/w3").get("spec", {}).get("podCIDR"), holds=bool
        )
        assert subnet == "10.80.2.0/24"
