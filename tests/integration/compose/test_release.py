"""Tests that `up` recognises the workloads of the latest release as unchanged, which protects their pods."""

from __future__ import annotations

from orchestr8.compose.inputs_digest import INPUTS_DIGEST
from tests.releases import read_json
from tests.support.compose.samples import SAMPLES, converted


def test_bare_workloads_equal_those_of_the_release() -> None:
    released = {each["metadata"]["name"]: each for each in read_json("175e209e", "compose-workloads.json")}
    ours = {each["metadata"]["name"]: each for each in converted(SAMPLES["everything"]).bare_workloads.values()}
    for each in released.values():
        del each["metadata"]["namespace"]
    for name in ("x-2nd-cache", "web-1"):  # their interpolated values and copied files have moved into Secrets
        for each in (ours[name], released[name]):
            template = each["spec"]["template"]
            del template["metadata"]["annotations"][INPUTS_DIGEST], template["spec"]["volumes"]
            for container in template["spec"]["containers"]:
                container["env"] = [variable["name"] for variable in container["env"]]
    assert ours == released and "Job" in {each["kind"] for each in ours.values()}
