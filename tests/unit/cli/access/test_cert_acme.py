"""Tests of `certificate acme`."""

import pytest

from orchestr8.api.cluster.ingress_settings import LETS_ENCRYPT

SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
OWN = {"directory": "https://ca.test"}


@pytest.mark.parametrize(
    ("before", "words", "patch"),
    [
        ({}, "enable", {"directory": LETS_ENCRYPT}),
        ({}, "enable --acme-directory https://ca.test", OWN),
        (OWN, "enable --email jo@shop.test", OWN | {"email": "jo@shop.test"}),
        (OWN, "disable", {"directory": None}),
    ],
)
def test_omitted_options_keep_their_values(cli, api, before, words, patch):
    api.canned["GET", SETTINGS] = api.canned["PATCH", SETTINGS] = (200, {"spec": {"ingress": {"acme": before}}})
    assert cli(f"certificate acme {words}").exit_code == 0
    assert api.requests[-1] == ("PATCH", SETTINGS, {"spec": {"ingress": {"acme": patch}}})
