"""Tests of the limits on labels and on the values of a pod."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.encoding import codec
from orchestr8.master.apiserver.admission.size_limit import MAX_LABELS, MAX_POD_VALUES
from tests.support.apiserver import samples
from tests.support.apiserver.local_api import Api
from tests.support.ingress.classic.objects import ingress

DEPLOYMENTS, CONFIG_MAPS = "/apis/apps/v1/namespaces/default/deployments", "/api/v1/namespaces/default/configmaps"
MERGE = "application/merge-patch+json"
LABELS = {f"k{i}": "" for i in range(MAX_LABELS + 1)}
SPEC = {"containers": [{"name": "main", "image": "web", "args": ["a"] * MAX_POD_VALUES}]}


@pytest.mark.parametrize(
    ("patch", "field", "limit"),
    [
        ({"metadata": {"labels": LABELS}}, "metadata.labels", "5000 labels"),
        ({"spec": {"template": {"metadata": {"labels": LABELS}}}}, "spec.template.metadata.labels", "5000 labels"),
        ({"spec": {"template": {"spec": SPEC}}}, "spec.template.spec", "20000 JSON values per pod"),
    ],
)
async def test_update_over_a_limit_names_the_field_and_the_limit(patch, field, limit):
    api = Api()
    await api.request("POST", DEPLOYMENTS, samples.deployment())
    response = await api.call("PATCH", f"{DEPLOYMENTS}/web", patch, content_type=MERGE)
    (cause,) = response.value["details"]["causes"]
    assert (response.status, cause["field"]) == (422, field) and limit in cause["message"]


async def test_object_over_a_limit_cannot_be_created_but_a_stored_one_stays_editable():
    api, document = Api(), samples.config_map(labels=LABELS)
    document["metadata"]["namespace"] = "default"
    assert (await api.call("POST", CONFIG_MAPS, document)).status == 422
    api.store.put(codec.decode("ConfigMap", msgspec.json.encode(document)))
    edited = await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"a": "b"}}, content_type=MERGE)
    assert edited["data"] == {"a": "b"}


@pytest.mark.parametrize(("use_regex", "status"), [("true", 422), ("false", 201)])
async def test_ingress_with_too_many_regular_expressions_is_rejected(use_regex, status):
    rules = [("h.com", "ImplementationSpecific", f"/{number}/" + "x" * 400, "a:80") for number in range(50)]
    document = ingress("web", *rules, annotations={"nginx.ingress.kubernetes.io/use-regex": use_regex})
    document["metadata"]["namespace"] = "default"
    response = await Api().call("POST", "/apis/networking.k8s.io/v1/namespaces/default/ingresses", document)
    assert response.status == status
    assert ("16384 characters of regular expressions" in response.value.get("message", "")) == (status == 422)
