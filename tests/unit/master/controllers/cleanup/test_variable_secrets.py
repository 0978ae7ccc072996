"""Tests of deleting the earlier versions of an application's own Secret."""

from __future__ import annotations

from datetime import UTC, datetime

from orchestr8.api.encoding import codec
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.applications.variables import OWN_SECRET
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup import variable_secrets
from tests.support.apiserver.local_api import LocalStore


def test_only_old_and_superseded_secrets_without_a_user_are_deleted() -> None:
    store, now = LocalStore(), Moment(datetime(2026, 1, 20, tzinfo=UTC), 0)
    for name, application, day in (
        *((name, "shop", 1) for name in ("current", "of-revision", "unused")),
        ("new", "shop", 19),
        ("orphan", "deleted", 1),
    ):
        labels = {OWN_SECRET: "true", APPLICATION_LABEL: application}
        metadata = {
            "name": name,
            "namespace": "n",
            "labels": labels,
            "creationTimestamp": f"2026-01-{day:02}T00:00:00Z",
        }
        store.put(codec.from_builtins("Secret", {"metadata": metadata}))
    for kind, secret in (("Deployment", "current"), ("ReplicaSet", "of-revision")):
        spec = {"template": {"metadata": {"annotations": {OWN_SECRET: secret}}}}
        store.put(codec.from_builtins(kind, {"metadata": {"name": "shop", "namespace": "n"}, "spec": spec}))
    view = store.view()
    keys = variable_secrets.all_keys(view)
    assert [key.name for key in keys if variable_secrets.decide(view, key, now).writes] == ["unused"]
