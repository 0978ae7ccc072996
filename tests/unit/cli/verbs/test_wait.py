"""Tests of `wait` against a stub server."""

from orchestr8.cli.cluster import Cluster
from tests.support.cli.exec import PODS, web_1

__all__ = ["web_1"]  # fixtures


def test_an_object_that_is_replaced_between_polls_counts_as_deleted(cli, api, web_1, monkeypatch):
    get = Cluster.get

    def get_and_replace(cluster, item):
        document = get(cluster, item)
        api.put(f"{PODS}/web-1", {**web_1, "metadata": {**web_1["metadata"], "uid": "replacement"}})
        return document

    monkeypatch.setattr(Cluster, "get", get_and_replace)
    assert cli.ok("wait --for=delete pod/web-1 --timeout=10s") == ""


def test_an_object_that_remains_does_not_count_as_deleted(cli):
    assert "timed out" in cli("wait --for=delete pod/web-1 --timeout=0.3s").stderr
