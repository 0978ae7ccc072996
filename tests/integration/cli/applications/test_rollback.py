"""Tests that `rollback` has the same effect as `kubectl rollout undo`, and acts only on a chosen revision."""

from __future__ import annotations

import pytest

from orchestr8.cli.applications.rollouts import revision_picker
from orchestr8.cli.objects.operations import rewind
from tests.support.cli.kubectl_comparison import both, left_by
from tests.support.cli.rollback import with_revisions
from tests.support.operations import running_requests


def open_terminal(monkeypatch):
    for module in (revision_picker, rewind):
        monkeypatch.setattr(module, "has_terminal", lambda: True)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_rollback_has_the_same_effect_as_kubectl(tmp_path, kind):
    async with both(tmp_path) as two, running_requests(two.ours.deps):
        for api in (two.theirs, two.ours):
            await with_revisions(api, kind, "web:1", "web:2", "web:3")
        await two.kubectl("rollout", "undo", f"{kind}/web", "--to-revision=1")
        assert (await two.cli("rollback", "web", "--to-revision=1")).exit_code == 0
        ours, theirs = (left_by(api)[kind, "default", "web"] for api in (two.ours, two.theirs))
        assert ours == theirs and ours["spec"]["template"]["spec"]["containers"][0]["image"] == "web:1"


async def test_nothing_changes_until_a_revision_is_chosen(tmp_path, monkeypatch):
    async with both(tmp_path) as two, running_requests(two.ours.deps):
        await with_revisions(two.ours, "Deployment", "web:1", "web:2", "web:3")
        before = left_by(two.ours)
        script = await two.cli("rollback", "deploy/web")
        assert script.exit_code == 2 and "--to-revision 2" in script.stderr
        assert [line.split()[0] for line in script.stdout.splitlines()] == ["REVISION", "3", "2", "1"]
        assert "+  - image: web:1" in (await two.cli("rollback", "deploy/web", "--to-revision=1", "--dry-run")).stdout
        assert "available revisions: 1, 2, 3" in (await two.cli("rollback", "deploy/web", "--to-revision=9")).stderr
        open_terminal(monkeypatch)
        assert (await two.cli("rollback", "deploy/web", stdin="1\nn\n")).exit_code != 0
        assert left_by(two.ours) == before
        asked = await two.cli("rollback", "deploy/web", stdin="3\n\n\n")  # the current revision cannot be chosen
        assert "-  - image: web:3\n+  - image: web:2" in asked.stdout and "rolled back to revision 2" in asked.stdout


async def test_rollout_undo_prompts_only_when_interactive(tmp_path, monkeypatch):
    async with both(tmp_path) as two, running_requests(two.ours.deps):
        await with_revisions(two.ours, "Deployment", "web:1", "web:2", "web:3")
        before = left_by(two.ours)
        script = await two.cli("rollout", "undo", "deploy/web", "--interactive")
        assert script.exit_code == 2 and "rollout undo deployment.apps/web -n default --to-revision 2" in script.stderr
        assert script.stdout == (await two.cli("rollback", "deploy/web")).stdout
        for flag in ("--dry-run", "--dry-run=client", "--dry-run=server"):
            dry_run = await two.cli("rollout", "undo", "deploy/web", flag, "--wait")
            assert dry_run.exit_code == 0 and "-  - image: web:3\n+  - image: web:2" in dry_run.stdout
        assert left_by(two.ours) == before
        open_terminal(monkeypatch)
        chosen = await two.cli("rollout", "undo", "deploy/web", "-i", stdin="1\ny\n")
        assert "rolled back to revision 1" in chosen.stdout
        plain = await two.cli("rollout", "undo", "deploy/web", "--dry-run=none")
        assert plain.stdout.startswith("deployment.apps/web rolled back to revision ")


async def test_rollout_undo_can_wait_for_the_rollout(tmp_path):
    async with both(tmp_path) as two, running_requests(two.ours.deps):
        await with_revisions(two.ours, "Deployment", "web:1", "web:2")
        result = await two.cli("rollout", "undo", "deploy/web", "--wait", "--timeout=0")  # no controller is running
        assert result.exit_code == 7 and "rolled back to revision 1" in result.stdout


async def test_yes_takes_the_revision_that_a_dry_run_shows(tmp_path):
    async with both(tmp_path) as two, running_requests(two.ours.deps):
        await with_revisions(two.ours, "Deployment", "web:1", "web:2", "web:3")
        before = left_by(two.ours)
        dry_run = await two.cli("rollback", "deploy/web", "--dry-run", "--yes")
        assert "-  - image: web:3\n+  - image: web:2" in dry_run.stdout and left_by(two.ours) == before
        assert (await two.cli("rollback", "deploy/web", "--yes")).exit_code == 0
        (container,) = left_by(two.ours)["Deployment", "default", "web"]["spec"]["template"]["spec"]["containers"]
        assert container["image"] == "web:2"
