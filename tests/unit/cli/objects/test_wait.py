"""Tests of `wait` against a stub server."""

import itertools

from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import NotFound, Unavailable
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


def fail_polls(monkeypatch, failing):
    """Make the polls for which ``failing(number)`` holds fail, and let the pod disappear at the fourth."""
    get, numbers = Cluster.get, itertools.count(1)

    def poll(cluster, item):
        number = next(numbers)
        if failing(number):
            raise Unavailable("no leader")
        if number >= 4:
            raise NotFound("gone")
        return get(cluster, item)

    monkeypatch.setattr(Cluster, "get", poll)


def test_waiting_outlasts_an_election(cli, monkeypatch):
    fail_polls(monkeypatch, lambda number: number in (2, 3))
    assert cli.ok("wait --for=delete pod/web-1 --timeout=60s") == ""


def test_a_cluster_that_never_responded_is_reported_at_once(cli, monkeypatch):
    fail_polls(monkeypatch, lambda number: number == 1)
    assert "no leader" in cli("wait --for=delete pod/web-1 --timeout=60s").stderr


def test_an_outage_does_not_extend_the_timeout(cli, monkeypatch):
    fail_polls(monkeypatch, lambda number: number > 1)
    assert cli("wait --for=delete pod/web-1 --timeout=0.3s").exit_code != 0
