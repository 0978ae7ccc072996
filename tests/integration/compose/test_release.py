"""Tests that `up` recognises the workloads of the latest release as unchanged, which protects their pods."""

from __future__ import annotations

from tests.releases import read_json
from tests.support.compose.samples import SAMPLES, converted


def test_bare_workloads_equal_those_of_the_release() -> None:
    released = {each["metadata"]["name"]: each for each in read_json("175e209e", "compose-workloads.json")}
    ours = {each["metadata"]["name"]: each for each in converted(SAMPLES["everything"]).bare_workloads.values()}
    for each in released.values():
        del each["metadata"]["namespace"]
    assert ours == released and "Job" in {each["kind"] for each in ours.values()}
