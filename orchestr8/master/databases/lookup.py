"""Finds a database among the stored Deployments."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases import objects
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps


def find_database(deps: ApiDeps, namespace: str, name: str) -> tuple[Deployment, objects.Database]:
    deployment = deps.store.view().get(Deployment, namespace, name)
    if deployment is None or (database := objects.Database.of(codec.to_builtins(deployment))) is None:
        raise NotFound(f"there is no database {name} in namespace {namespace}")
    return deployment, database
