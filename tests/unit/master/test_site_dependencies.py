"""Which Services wait for an application, a database or another workload of the same namespace."""

from __future__ import annotations

import pytest
from msgspec.json import encode

from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.network.request_holds import HOLDS_SITES
from orchestr8.api.network.service import Service
from orchestr8.applications.boundary import Scope
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.master.state.site_dependencies import services_calling, services_depending_on
from tests.support.controllers.cluster import World

# By Deployment: its labels, and the Secret that it reads. Each has a Service of its name, without labels.
WORKLOADS = {
    "shop": ({APPLICATION_LABEL: "shop"}, "db"),
    "shop-cache": ({APPLICATION_LABEL: "shop"}, ""),
    "wiki": ({APPLICATION_LABEL: "wiki"}, "db"),
    "blog": ({APPLICATION_LABEL: "blog"}, "blog-db"),
    "api": ({APPLICATION_LABEL: "api"}, ""),
    "db": ({DATABASE_LABEL: "db"}, "db"),
    "blog-db": ({DATABASE_LABEL: "blog-db"}, "blog-db"),
    "pooled-db": ({DATABASE_LABEL: "pooled-db"}, "pooled-db"),
    "pool": ({}, "pooled-db"),
    "page": ({}, ""),
}
SITES, ALL = ("shop", "wiki", "blog", "page"), " ".join(WORKLOADS)


@pytest.fixture
def world():
    def put(kind, name, labels, **fields):
        metadata = {"name": name, "namespace": "default", "labels": labels}
        world.put(codec.decode(kind, encode({"metadata": metadata, **fields})))

    world = World()
    for name, (labels, secret) in WORKLOADS.items():
        container = {"name": name, "image": name, "envFrom": [{"secretRef": {"name": secret}}] if secret else []}
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        put("Deployment", name, labels, spec={"selector": {"matchLabels": {"app": name}}, "template": template})
        put("Service", name, {}, spec={"selector": {"app": name}})
        if DATABASE_LABEL in labels:
            put("Secret", name, labels)
        if name in SITES:
            put("Ingress", name, labels, spec={"defaultBackend": {"service": {"name": name, "port": {"number": 80}}}})
    return world


@pytest.mark.parametrize(
    ("scope", "services"),
    [
        ("app/shop", "shop shop-cache"),
        ("app/api", "api"),
        ("app/deleted", ""),
        ("database/db", "db shop shop-cache wiki"),
        ("database/blog-db", "blog-db blog"),
        ("deployment/page", "page"),
        ("deployment/pool", ALL),
        ("database/pooled-db", ALL),
    ],
)
def test_services_that_wait_for_a_scope(world, scope, services):
    assert services_depending_on(world.view, "default", [Scope(*scope.split("/"))]) == set(services.split())


@pytest.mark.parametrize(
    ("name", "services"),
    [("shop-cache", "shop shop-cache"), ("db", "db shop shop-cache wiki"), ("api", "api"), ("pool", ALL)],
)
def test_services_that_wait_for_a_service(world, name, services):
    assert services_calling(world.view, world.get(Service, name)) == set(services.split())


@pytest.mark.parametrize(
    ("scope", "declared", "services"),
    [(Scope("app", "api"), "true", ALL), (Scope("deployment", "pool"), "false", "pool")],
)
def test_annotation_overrides_the_boundary(world, scope, declared, services):
    service = world.put(with_metadata(world.get(Service, scope.name), annotations={HOLDS_SITES: declared}))
    assert services_depending_on(world.view, "default", [scope]) == set(services.split())
    assert services_calling(world.view, service) == set(services.split())
