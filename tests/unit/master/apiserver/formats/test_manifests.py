"""Tests of the limits on manifest text that users send to the routes edit and whatif."""

from __future__ import annotations

import dataclasses
import json

import pytest

from orchestr8 import limits
from orchestr8.manifests import manifest_text, yaml_values
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.dashboard import edit
from orchestr8.master.whatif.route import WhatIf
from tests.support.apiserver.local_api import Api
from tests.support.dashboard.masters import let_edit

ANN = ClientCertificate("ann", ())
ROBOT = ClientCertificate("system:serviceaccount:default:default", ("system:serviceaccounts",))
HEAD = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\n"
KEYS = ",".join(f"k{number}: 1" for number in range(900))
NESTED_MERGES = f"a: &a {{{KEYS}}}\n" + "".join(f"b{n}: {'{<<: ' * 55}*a{'}' * 55}\n" for n in range(22))
VALUES = "limit of 30000 YAML values"
TOO_LARGE = {
    "nested merges": (NESTED_MERGES, VALUES),
    "flat documents": (f"---\n{HEAD}a: [{'1,' * 15_000}]\n" * 100, VALUES),
    "empty documents": ("---\n" * 600_000, VALUES),
    "JSON documents": ('{"apiVersion":"v1","kind":"A","metadata":{}}' * 40_000, VALUES),
    "aliases of values": (f"{HEAD}a: &a [{'{},' * 400}]\nb: [{'*a,' * 480}]", VALUES),
    "aliases of text": (f"{HEAD}a: &a {'x' * 10_000}\nb: [{'*a,' * 400}]", "more than 3 MiB"),
    "JSON lists": (f'{{"a":[{"[]," * 1_000_000}[]]}}', "limit of 300000 JSON lists and maps"),
    "tag directives": ("".join(f"%TAG !a{n}! b\n" for n in range(100_000)) + "a: 1", "limit of 100 %TAG directives"),
}


async def post(route: str, text: str, who: ClientCertificate):
    api = Api()
    routes = {"edit": edit.answer, "whatif": WhatIf("10.70.0.0/16").answer}
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes=routes))
    await let_edit(api, "ann", "default")
    body = {"text": text} | ({"action": "apply"} if route == "whatif" else {})
    return await api.call("POST", f"/orchestr8/v1/{route}", json.dumps(body).encode(), who=who)


@pytest.mark.parametrize("route", ["edit", "whatif"])
@pytest.mark.parametrize("case", TOO_LARGE)
async def test_text_over_a_limit_is_rejected_early_with_the_name_of_the_limit(route, case, monkeypatch):
    scalars, read_scalar = [], yaml_values._scalar
    monkeypatch.setattr(yaml_values, "_scalar", lambda event: scalars.append(1) or read_scalar(event))
    text, limit = TOO_LARGE[case]
    assert (await post(route, text, ROBOT)).status == 403 and not scalars
    answer = await post(route, text, ANN)
    assert answer.status == 413 and limit in answer.value["message"]
    assert len(scalars) <= limits.MANIFEST_VALUES


@pytest.mark.parametrize("route", ["edit", "whatif"])
async def test_merges_and_large_values_are_accepted(route):
    text = f"{HEAD}data:\n  <<: &common {{a: b}}\n  large: |\n" + "    [{ abc\n" * 100_000
    answer = await post(route, text, ANN)
    assert answer.status == 200 and b"refused" not in answer.body


def test_nested_merges_in_a_file_are_limited():
    with pytest.raises(manifest_text.ManifestError, match=r"a\.yaml:4: << exceeds the limit of 100000 merged keys"):
        manifest_text.parse(NESTED_MERGES.encode(), "a.yaml")
