"""The plan of a move from Docker, including Traefik's labels. The cluster tests use the real Docker and Traefik."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.files import Options
from orchestr8.compose.from_docker.containers import DockerContainer, DockerImage, DockerInventory, DockerVolume
from orchestr8.compose.from_docker.plan import TakeoverPlan, TakeoverTarget, plan_takeover
from orchestr8.compose.from_docker.traefik import ROUTE_LABEL, find_routes, route_objects, setup_object
from orchestr8.compose.from_docker.traefik_setup import TraefikSetup, read_setup
from orchestr8.compose.objects import Notes
from orchestr8.compose.project import load, read_local
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.migrations.table import convert_request
from tests.support.store.build import filled

pytestmark = pytest.mark.usefixtures("directory")

TARGET = TakeoverTarget(
    namespace="shop",
    sources=BindSources("w1", read_local),
    proxy_ports=frozenset({80, 443}),
    has_ingress=False,
    has_acme=False,
    claims={},
)
IMAGE = "sha256:" + "ab" * 32
ROUTER = "traefik.http.routers.web"
HOST = {f"{ROUTER}.rule": "Host(`shop.example.org`)"}
BLOG = {"traefik.http.routers.blog.rule": "Host(`blog.example.org`)"}
WEB, SECURE = "--entrypoints.web.address=:80", "--entrypoints.websecure.address=:443"


def container(service: str, project: str = "shop", labels: dict | None = None, **fields: Any) -> DockerContainer:
    own = {"com.docker.compose.project": project, "com.docker.compose.service": service, **(labels or {})}
    config = {"Image": service, "Labels": own, "ExposedPorts": {"8080/tcp": {}}} | fields.pop("Config", {})
    base = {"Id": project + service, "Name": f"/{project}-{service}-1", "Image": IMAGE, "State": {"Running": True}}
    return msgspec.convert(base | {"Config": config} | fields, DockerContainer)


def volume(name: str, target: str) -> dict[str, str]:
    return {"Type": "volume", "Name": name, "Destination": target}


def proxy(*arguments: str, address: str = "", project: str = "edge", **fields: Any) -> DockerContainer:
    ports = {"PortBindings": {f"{port}/tcp": [{"HostIp": address, "HostPort": str(port)}] for port in (80, 443)}}
    return container("traefik", project, Args=["--providers.docker", *arguments], **{"HostConfig": ports} | fields)


def plan(web: dict[str, Any], *containers: DockerContainer, more: dict | None = None, **target: Any) -> TakeoverPlan:
    services = {"web": {"image": "web"} | web, **(more or {})}
    Path("compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
    inventory = DockerInventory(
        containers=containers,
        volumes={name: DockerVolume(name=name) for each in containers for name in each.volume_names},
        images={IMAGE: DockerImage(id=IMAGE, architecture="amd64")},
    )
    return plan_takeover(load(Options()), inventory, dataclasses.replace(TARGET, **target))


def test_volumes_correspond_by_mount_and_containers_stop_in_order() -> None:
    db = container("db", Mounts=[volume("renamed", "/data"), volume("f00", "/cache")])
    more = {"db": {"image": "db", "volumes": ["data:/data/", "/cache"]}}
    found = plan({"depends_on": ["db"], "labels": HOST}, container("web"), proxy(), db, more=more)
    assert {claim: each.name for claim, each in found.volumes.items()} == {"data": "renamed", "db-cache": "f00"}
    assert [[each.service for each in wave] for wave in found.waves] == [["db"], ["web"], ["traefik"]]
    assert found.project.services["db"]["image"] == "localhost/shop/from-docker/db:abababababab"


def test_an_unknown_project_lists_the_others() -> None:
    with pytest.raises(NotFound, match="choose one of blog with -p"):
        plan({}, container("web", "blog"))


WITH_DATA = container("web", Mounts=[volume("data", "/data")])


@pytest.mark.parametrize(
    ("web", "containers", "message"),
    [
        ({}, [container("other")], "web has no container"),
        ({}, [WITH_DATA], "has the volume data, which the files lack"),
        ({"volumes": ["./data:/data"]}, [WITH_DATA], "has the volume data, which the files lack"),
        (
            {"volumes": ["data:/data"]},
            [WITH_DATA, container("backup", "other", Mounts=[volume("data", "/x")])],
            "also used by other-backup-1",
        ),
        (
            {"volumes": ["/srv/new:/data"]},
            [container("web", Mounts=[{"Type": "bind", "Source": "/srv/old", "Destination": "/data"}])],
            "is /srv/old in Docker",
        ),
        ({}, [container("web", HostConfig={"AutoRemove": True})], "Docker would delete shop-web-1"),
        ({"ports": ["127.0.0.1:8080:80"]}, [container("web")], "published on 127.0.0.1:8080"),
        ({"ports": ["80:80"], "labels": HOST}, [container("web"), proxy()], "port 80, which Ingress needs"),
        ({"labels": HOST}, [container("web"), proxy(), container("web", "blog", BLOG)], "also serves blog-web-1"),
        ({"labels": HOST}, [container("web"), proxy(address="100.64.0.1")], "not port 80 or 443 of every"),
    ],
)
def test_a_move_that_would_lose_data_or_a_site_is_refused(web: dict, containers: list, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        plan(web, *containers)


def test_traefik_keeps_running_if_ingress_has_other_ports() -> None:
    containers = (container("web"), proxy(), container("web", "blog", BLOG))
    found = plan({"labels": HOST}, *containers, proxy_ports=frozenset({8000, 8443}))
    assert [each.name for each in found.containers] == ["shop-web-1"]
    assert any("send the project's requests there yourself" in each for each in found.warnings)


def test_a_variable_that_sudo_has_dropped_is_named_without_its_value() -> None:
    found = plan({"environment": {"PASSWORD": ""}}, container("web", Config={"Env": ["PASSWORD=secret"]}))
    assert found.warnings == ["web: these variables differ from those in Docker: PASSWORD"]


def ingresses(labels: dict[str, str], *arguments: str, **target: Any) -> list[dict]:
    found = plan({"labels": labels}, container("web"), proxy(*arguments), **target)
    return [each for each in route_objects("shop", found.routes, found.owners) if each["kind"] == "Ingress"]


def test_the_usual_pair_of_routers_becomes_one_ingress_for_each_host() -> None:
    rule = "Host(`shop.example.org`) || Host(`www.example.org`)"
    labels = {
        f"{ROUTER}.rule": rule,
        f"{ROUTER}.entryPoints": "websecure",
        f"{ROUTER}.tls.certResolver": "le",
        f"{ROUTER}.middlewares": "office@docker",
        "traefik.http.middlewares.office.ipAllowList.sourceRange": "192.0.2.0/24, 198.51.100.7",
        "traefik.http.routers.plain.rule": rule,
        "traefik.http.routers.plain.entrypoints": "web",
        "traefik.http.routers.plain.middlewares": "secure",
        "traefik.http.middlewares.secure.redirectscheme.scheme": "https",
    }
    with pytest.raises(Conflict, match="the cluster has no ACME account"):
        ingresses(labels, WEB, SECURE)
    first, second = ingresses(labels, WEB, SECURE, has_acme=True)
    assert [each["spec"]["tls"][0]["hosts"] for each in (first, second)] == [["shop.example.org"], ["www.example.org"]]
    assert first["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] == {"number": 8080}
    assert first["metadata"]["annotations"] == {
        "nginx.ingress.kubernetes.io/allowlist-source-range": "192.0.2.0/24,198.51.100.7",
        "ingress.orchestr8.io/cluster-ca": "true",
        "ingress.orchestr8.io/literal-paths": "true",
        "nginx.ingress.kubernetes.io/force-ssl-redirect": "true",
    }


def test_the_stored_setup_keeps_the_restrictions_of_the_proxy_but_not_its_secrets() -> None:
    users = "traefik.http.middlewares.{}.basicauth.users"
    other = container("auth", "edge", {users.format("login"): "ann:hash", users.format("blog"): "bob:private"})
    arguments = ("--entrypoints.web.address=:80", "--entrypoints.web.http.middlewares=login@docker", "--token=private")
    found = plan({"labels": HOST}, container("web"), proxy(*arguments), other)
    setup = read_setup("shop", [setup_object("shop", found.setup)])
    assert setup is not None and "private" not in repr(setup)
    Path("compose.yaml").write_text(Path("compose.yaml").read_text().replace("shop.example", "new.example"))
    (route,) = find_routes(load(Options()), setup, Notes())
    assert (route.url, route.port, route.users) == ("http://new.example.org/", 8080, ("ann:hash",))


def test_only_the_containers_that_traefik_exposes_get_an_ingress() -> None:
    assert ingresses(HOST | {"traefik.enable": "false"}) == []
    assert ingresses(HOST, "--providers.docker.exposedByDefault=false") == []
    (ingress,) = ingresses(HOST, "--entrypoints.web.address=:80")
    assert "tls" not in ingress["spec"]


@pytest.mark.parametrize(
    ("labels", "arguments", "message"),
    [
        ({f"{ROUTER}.rule": "Host(`a.org`) && ClientIP(`192.0.2.1`)"}, [], "is not Host"),
        ({f"{ROUTER}.rule": "Host(`a.org`) || Path(`/x`)"}, [], "is not Host"),
        ({f"{ROUTER}.rule": "Host(`a.org/x`)"}, [], "is not Host"),
        ({f"{ROUTER}.middlewares": "sso@file"}, [], "sso@file is not defined in labels"),
        ({f"{ROUTER}.middlewares": "m", "traefik.http.middlewares.m.forwardauth.address": "x"}, [], "forwardauth"),
        ({f"{ROUTER}.tls.options": "mutual@file"}, [], "tls.options cannot be translated"),
        ({f"{ROUTER}.entrypoints": "vpn"}, [], "vpn may be private"),
        ({f"{ROUTER}.entrypoints": "web"}, ["--entrypoints.web.address=192.0.2.1:80"], "web may be private"),
        ({f"{ROUTER}.entrypoints": "web"}, [WEB, "--entrypoints.web.http.middlewares=sso@file"], "sso@file"),
        ({f"{ROUTER}.service": "api@internal"}, [], "its service is not defined"),
        ({"traefik.tcp.routers.db.rule": "HostSNI(`*`)"}, [], "only the HTTP routers"),
        ({f"{ROUTER}.rule": "Host(`a.org`) && !Path(`/x`)"}, [], "is not Host"),
        ({f"{ROUTER}.rule": "Host(`a.org`, `b.org`)"}, [], "Traefik 3 ignores"),
        ({f"{ROUTER}.rule": "(" * 5000}, [], "nested too deeply"),
        ({f"{ROUTER}.rule": " && ".join(["(Host(`a.org`) || Host(`b.org`))"] * 50)}, [], "more than 500 alternatives"),
        ({f"{ROUTER}.entrypoints": "websecure"}, [SECURE], "must have tls on port 443"),
        ({}, [WEB, "--entrypoints.vpn.address=:8000", "--entrypoints.vpn.asDefault"], "vpn may be private"),
        ({}, [WEB, "--entrypoints.web.http.encodedCharacters.allowEncodedSlash=false"], "encodedCharacters"),
        ({}, ["--providers.docker.constraints", "LabelRegex(`a`, `b`)"], "providers.docker.constraints: only Label"),
        ({}, ["--providers.redis.endpoints=cache"], "providers.redis cannot be read"),
        ({"traefik.http.services.web.middlewares": "m"}, [], "services.web.middlewares: not supported"),
        ({f"{ROUTER}.middlewares": "m", "traefik.http.middlewares.m.headers.allowedHosts": "a"}, [], "allowedhosts"),
        ({f"{ROUTER}.middlewares": "m", "traefik.http.middlewares.m.ipallowlist.sourcerange": ""}, [], "ipallowlist"),
        ({f"{ROUTER}.middlewares": "m", "traefik.http.middlewares.m.chain.middlewares": "m"}, [], "too many"),
        ({f"{ROUTER}.middlewares": "M", "traefik.http.middlewares.m.compress": "true"}, [], "in another case"),
    ],
)
def test_a_label_that_may_restrict_access_is_never_dropped(labels: dict, arguments: list, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        ingresses(HOST | labels, *arguments)


ADMIN = {"traefik.http.routers.admin.rule": "Host(`shop.example.org`) && PathPrefix(`/admin`)"}
ONLY_HTTPS_IS_PUBLIC = {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "80"}], "443/tcp": [{"HostPort": "443"}]}
CLIENT_CERTIFICATES = b"tls: {options: {default: {clientAuth: {clientAuthType: RequireAndVerifyClientCert}}}}"


@pytest.mark.parametrize(
    ("containers", "message"),
    [
        ([], "Docker has no Traefik container"),
        ([proxy(), proxy(WEB, project="inner")], "several Traefiks"),
        ([proxy(WEB, SECURE, HostConfig={"PortBindings": ONLY_HTTPS_IS_PUBLIC})], "must have tls"),
        ([proxy(), container("web", "blog", ADMIN, State={})], "admin@blog-web-1 may take requests"),
        ([proxy(), container("web", "blog", HOST)], "another container defines the same name"),
        ([proxy(), container("web", labels=ADMIN)], "differs from the files in traefik.http.routers.admin.rule"),
        ([proxy().with_files({"/etc/traefik/traefik.yml": None})], "traefik.yml is a link"),
        ([proxy().with_files({"/traefik.toml": b"{{ secret }}"})], "traefik.toml is not plain YAML or TOML"),
        ([proxy("--providers.file.directory=/d").with_files({"/d/a.yml": CLIENT_CERTIFICATES})], "client certificates"),
    ],
)
def test_a_restriction_outside_the_labels_is_never_dropped(containers: list, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        plan({"labels": HOST}, container("web"), *containers)


def test_the_configuration_file_overrides_the_flags() -> None:
    settings = b"[entryPoints.web]\naddress = ':80'\n[providers.docker]\nexposedByDefault = false"
    found = plan({"labels": HOST}, container("web"), proxy(WEB).with_files({"/etc/traefik/traefik.toml": settings}))
    assert found.routes == [] and any("it gets no Ingress" in each for each in found.warnings)


def test_traefik_2_has_lists_of_hosts() -> None:
    labels = {f"{ROUTER}.rule": "Host(`a.org`, `b.org`)"}
    found = plan({"labels": labels}, container("web"), proxy(Config={"Image": "traefik:v2.11"}))
    assert [each.host for each in found.routes] == ["a.org", "b.org"]


def test_a_setup_of_release_0_2_updates_its_ingresses_in_place_and_longest_path_first() -> None:
    plan({"labels": HOST | ADMIN}, container("web"), proxy())
    data = {"setup.json": b'{"settings":{},"middlewares":{},"exposedPorts":{"web":["80/tcp"]}}'}
    secret = Secret(metadata=ObjectMeta(labels={ROUTE_LABEL: "shop"}), data=data)
    stored = msgspec.json.decode(
        convert_request("Secret", secret, filled().view()).data["setup.json"], type=TraefikSetup
    )
    routes = find_routes(load(Options()), stored, Notes())
    assert [(each.url, each.has_http, each.ingress_name) for each in routes] == [
        ("https://shop.example.org/admin", True, "shop-example-org-a73e"),
        ("https://shop.example.org/", True, "shop-example-org-422b"),
    ]


def test_the_requests_of_a_service_without_an_ingress_do_not_go_to_another() -> None:
    containers = container("web"), container("admin", labels=ADMIN), proxy()
    admin = {"image": "admin", "labels": ADMIN | {"traefik.enable": "false"}}
    with pytest.raises(Conflict, match="admin@shop-admin-1 may take requests"):
        plan({"labels": HOST}, *containers, more={"admin": admin})
