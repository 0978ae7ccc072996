"""Compare `diff` with kubectl's, on the same API server."""

from __future__ import annotations

import copy
import json
import os
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver.samples import config_map
from tests.support.cli.changing_verbs import web
from tests.support.cli.kubectl_comparison import BothPrograms, both

SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"a": "1", "b": "2"}}


async def changes(two: BothPrograms, *documents: dict[str, Any]) -> list[str]:
    """Assert that both programs show the same changes, ignoring timestamps, UIDs and paths, and return them."""
    text = "\n---\n".join(map(json.dumps, documents))
    theirs = await two.kubectl_on_ours("diff", "-f", "-", stdin=text, code=None)
    ours = await two.cli("diff", "-f", "-", stdin=text)
    transcript = f"kubectl: {theirs}\n\norchestr8: {ours.output} {ours.exception!r}"
    assert ours.exit_code == theirs.returncode, transcript
    changed_lines, wanted = ([line for line in each.stdout.splitlines() if line[:1] in "+-"] for each in (ours, theirs))
    own = ("+++", "---", "+  creationTimestamp", "+  uid")
    assert [line for line in changed_lines if not line.startswith(own)] == [
        line for line in wanted if not line.startswith(own)
    ], transcript
    return changed_lines


async def test_diff_shows_what_apply_would_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with both(tmp_path) as two:
        for document in (web(), SECRET):
            assert (await two.cli("apply", "-f", "-", stdin=json.dumps(document))).exit_code == 0
        assert await changes(two, web()) == []
        changed = copy.deepcopy(web())
        changed["spec"]["replicas"] = 5
        container = changed["spec"]["template"]["spec"]["containers"][0]
        container["image"] = "web:9"
        del container["env"]
        assert "+  replicas: 5" in await changes(two, changed)
        secret = await changes(two, {**SECRET, "stringData": {"a": "1", "b": "3", "c": "4"}})
        assert "-  b: '*** (before)'" in secret and "+  b: '*** (after)'" in secret
        before = two.ours.store.proposals
        assert "+kind: ConfigMap" in await changes(two, config_map("new", x="1"), changed)
        monkeypatch.setenv("KUBECTL_EXTERNAL_DIFF", "/bin/ls")
        assert (await two.cli("diff", "-f", "-", stdin=json.dumps(changed))).stdout.split()[-1].startswith("apps.v1.")
        monkeypatch.setenv("KUBECTL_EXTERNAL_DIFF", os.path.join(tmp_path, "nothing"))
        assert (await two.cli("diff", "-f", "-", stdin=json.dumps(changed))).exit_code == 2
        assert (await two.cli("diff", "-f", "-", stdin='{"kind":"x"}')).exit_code > 1
        assert two.ours.store.proposals == before
