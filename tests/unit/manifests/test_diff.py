"""Tests of the one-line summary of a change."""

from __future__ import annotations

import pytest

from orchestr8.manifests import diff


def deployment(*variables, replicas=1):
    template = {"spec": {"containers": [{"name": "web", **({"env": [*variables]} if variables else {})}]}}
    spec = {"replicas": replicas, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def plain(value):
    return {"name": "MODE", "value": value}


def from_secret(name):
    return {"name": "MODE", "valueFrom": {"secretKeyRef": {"name": name, "key": "mode"}}}


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        ([plain("red")], [plain("blue")], "variable MODE: red → blue"),
        ([plain("red")], [{"name": "MODE"}], 'variable MODE: red → ""'),
        ([], [plain("red")], "variable MODE: red"),
        ([plain("red")], [], "variable MODE removed"),
        ([], [from_secret("a")], "variable MODE added"),
        ([plain("red")], [from_secret("a")], "variable MODE changed"),
        ([from_secret("a")], [from_secret("b")], "variable MODE changed"),
    ],
)
def test_variable_is_one_field_with_its_own_name(before, after, text):
    summary = diff.summary(deployment(*before), deployment(*after, replicas=2), names_variables=True)
    assert summary == f"spec.replicas: 1 → 2; {text}"
