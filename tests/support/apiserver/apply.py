"""A helper that scales a Deployment through its scale subresource."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.controllers.transactions import transactions
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, Update
from tests.support.apiserver.local_api import Api


def scale(api: Api, replicas: int) -> None:
    """Write /scale as an autoscaler does."""
    view = api.store.view()
    current: Any = view.get(Deployment, "default", "web")
    scaled = msgspec.structs.replace(current, spec=msgspec.structs.replace(current.spec, replicas=replicas))
    plan = Plan((Update(scaled, subresource="scale"),))
    key = Key("Deployment", "default", "web")
    for txn in transactions(view, key, plan, api.deps.clock.now(), api.deps.names):
        assert not api.store.commit(txn).error
