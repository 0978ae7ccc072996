"""Tests that `up` recognises the workloads of the latest release as unchanged, which protects their pods."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from tests.cluster.faults.previous import unpacked_latest
from tests.support.compose.samples import ENVIRON, EVERYTHING, SAMPLES, converted


def test_bare_workloads_equal_those_of_the_release(tmp_path: Path) -> None:
    words = ("compose", "--project-directory", EVERYTHING, "--profile", "debug", "convert", "-o", "json")
    done = subprocess.run([*unpacked_latest(tmp_path), *words], env=ENVIRON, cwd="/", capture_output=True, check=True)
    items = json.loads(done.stdout)["items"]
    released = {each["metadata"]["name"]: each for each in items if "template" in each.get("spec", {})}
    ours = {each["metadata"]["name"]: each for each in converted(SAMPLES["everything"]).bare_workloads.values()}
    for each in released.values():
        del each["metadata"]["namespace"]
    assert ours == released and "Job" in {each["kind"] for each in ours.values()}
