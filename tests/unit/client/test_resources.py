"""Tests of the lookup of kinds by name."""

from __future__ import annotations

from orchestr8.client.resources import Catalogue, Resource


def test_app_is_our_kind_beside_argo_cd():
    argo, ours = (
        Resource(group, "v1", "applications", "Application", namespaced=True, short_names=("app", "apps"))
        for group in ("argoproj.io", "ops.orchestr8.io")
    )
    catalogue = Catalogue([argo, ours])
    assert [catalogue.find(each) for each in ("app", "apps", "app.argoproj.io")] == [ours, ours, argo]
