"""Tests that today's structs hold every object that a release stored, and of the comparison that shows it."""

from __future__ import annotations

import json

import pytest

from orchestr8.api.encoding import codec
from tests.releases import RELEASES, load_state, stored_documents
from tests.releases.comparison import is_users, lost_fields
from tests.support.apiserver.local_api import Api


@pytest.mark.parametrize("release", RELEASES)
async def test_stored_objects_decode_without_loss(release):
    api = Api()
    api.store.load(load_state(release).view())
    view, stored = api.store.view(), stored_documents(release)
    encoded = (codec.encode(codec.decode(kind, each.json)) for kind in view.kinds() for each in view.stored_list(kind))
    assert lost_fields(stored, map(json.loads, encoded)) == []
    login = await api.request("GET", "/api/v1/namespaces/default/secrets/login")
    assert login["data"] == {"PASSWORD": "aHVudGVyMg=="}


def test_comparison_finds_a_lost_object_and_a_changed_value():
    before, after = ([each for each in stored_documents(RELEASES[0]) if is_users(each)] for _ in range(2))
    after = [each for each in after if each["kind"] != "Ingress"]
    (deployment,) = (each for each in after if each["kind"] == "Deployment")
    deployment["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"] = "3"
    assert sorted(each.partition(":")[0] for each in lost_fields(before, after)) == [
        "Deployment/default/web.spec.template.spec.containers[0].env[0].value",
        "Ingress/default/web",
    ]
