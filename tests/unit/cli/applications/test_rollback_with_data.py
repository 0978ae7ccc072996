"""Tests of the plan, the confirmation and the undo command of `rollback --with-data`."""

from __future__ import annotations

import pytest

from tests.support.history.cluster import DEPLOYMENTS, deployment

PATH = "/orchestr8/v1/rollback/default/deployments/web"
CHANGES = {"added": 1, "modified": 2, "deleted": 0, "complete": True, "examples": [["added", "x\n\x1b[2J"]]}
PLAN = {
    "token": "confirmed",
    "revision": 1,
    "images": ["web:1"],
    "takenAt": "2026-01-02T03:04:05+00:00",
    "takenFor": "deployment/web",
    "claims": [{"name": "data", "changes": CHANGES, "problem": ""}],
    "skipped": {"cache": "it has no snapshot from that time"},
    "restarted": ["deployment/web", "statefulset/db"],
    "newerImages": [],
    "unfinished": False,
}


@pytest.fixture(autouse=True)
def web(api):
    api.put(f"{DEPLOYMENTS}/web", deployment())
    api.canned["GET", PATH] = (200, PLAN)


def test_dry_run_names_the_writes_that_would_be_lost(cli):
    text = cli.ok("rollback deploy/web --with-data --dry-run")
    assert "Claim data loses all writes since 2026-01-02T03:04:05+00:00" in text
    assert "2 modified, 1 added, 0 deleted" in text
    assert r"'x\n\x1b[2J'" in text
    assert "Claim cache is not rolled back" in text


@pytest.mark.parametrize("command", ["rollback", "rollout undo"])
def test_without_a_terminal_the_rollback_needs_yes(api, cli, command):
    api.canned["POST", PATH] = (200, b'{"bytes": 0}\n{"result": {"revision": 1, "undoRevision": 2}}\n')
    refused = cli(f"{command} deploy/web --with-data", stdin="y\n")
    assert refused.exit_code == 2
    assert "rolled back to" not in refused.output
    assert "--with-data --to-revision 2" in cli.ok(f"{command} deploy/web --with-data --yes")


def test_restarting_workloads_are_named_or_waited_for(api, cli):
    api.canned["GET", PATH] = (200, PLAN | {"restarted": ["deployment/db", "deployment/web", "job/report"]})
    api.canned["POST", PATH] = (200, b'{"result": {"revision": 1, "undoRevision": 2}}\n')
    status = {"observedGeneration": 9, "replicas": 1, "updatedReplicas": 1}
    for name, available in (("web", 1), ("db", 0)):
        document = deployment(name, replicas=1) | {"status": status | {"availableReplicas": available}}
        document["metadata"] |= {"namespace": "default", "uid": name}
        api.canned["GET", f"{DEPLOYMENTS}/{name}"] = (200, document)
    text = cli.ok("rollback deploy/web --with-data --yes")
    assert "still starting" in text and "rollout status deployment.apps/db -n default" in text
    waited = cli("rollback deploy/web --with-data --yes --wait --timeout 0s")
    assert waited.exit_code == 7 and "deployment db: 0 of 1" in waited.output, waited.output
