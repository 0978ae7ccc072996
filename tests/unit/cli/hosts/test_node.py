"""Tests of `orchestr8 node fence` and `unfence`."""

from __future__ import annotations

from orchestr8.cli.hosts.nodes.node import TAINT

PATH = "/api/v1/nodes/w1"
OTHER = {"key": "example.com/k", "effect": "NoSchedule"}


def put_node(api, *, ready: str) -> None:
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    spec = {"taints": [OTHER]}
    api.put(PATH, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "w1"}, "spec": spec, "status": status})


def test_fence_and_unfence_keep_other_taints(cli, api):
    put_node(api, ready="Unknown")
    assert "node w1 fenced" in cli("node fence w1").stdout
    assert api.objects[PATH]["spec"]["taints"] == [OTHER, TAINT]
    cli("node fence w1")
    assert api.objects[PATH]["spec"]["taints"] == [OTHER, TAINT]
    assert "node w1 unfenced" in cli("node unfence w1").stdout
    assert api.objects[PATH]["spec"]["taints"] == [OTHER]


def test_ready_node_cannot_be_fenced(cli, api):
    put_node(api, ready="True")
    result = cli("node fence w1")
    assert result.exit_code != 0
    assert "orchestr8 drain w1" in result.stderr
    assert api.objects[PATH]["spec"]["taints"] == [OTHER]
