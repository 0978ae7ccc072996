"""Tests of `certificate dns set` against older masters."""

import pytest

SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"


@pytest.mark.parametrize(
    ("versions", "message"), [(["0.1.0"], "runs an older version"), (["0.2.0", ""], "run different versions")]
)
def test_nothing_is_written_while_a_master_is_older(cli, api, versions, message):
    settings = {"metadata": {"resourceVersion": "1"}, "spec": {"ingress": {"acme": {"directory": "https://ca.test"}}}}
    api.canned["GET", SETTINGS] = api.canned["PATCH", SETTINGS] = (200, settings)
    api.canned["GET", "/orchestr8/v1/status"] = (
        200,
        {"masters": [{"version": each, "connected": True} for each in versions]},
    )
    result = cli("certificate dns set example.org --provider cloudflare --secret-file -", "token")
    assert result.exit_code == 1 and message in result.output
    assert all(method == "GET" or "dryRun=All" in target for method, target, _ in api.requests)
