"""Tests of the objects of an application, at its first deployment and at later ones."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.objects import ApplicationVolume, DeployOptions
from orchestr8.applications.update import CLAIM, desired_objects, main_container
from orchestr8.errors import Conflict, Invalid

DATA = ApplicationVolume(path="/data")


def deployed(live: dict[str, Any], image_ports: tuple[int, ...] = (), **fields: Any) -> dict[str, Any]:
    app = DeployOptions(**{"name": "shop", "image": "shop:1", **fields})
    return live | {each["kind"]: each for each in desired_objects(app, live, image_ports)}


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"name": "My Shop"}, "name"),
        ({"image": ""}, "image"),
        ({"port": 0}, "port"),
        ({"host": "a.org"}, "port"),
        *(({"host": host, "port": 80}, "host") for host in ("https://a.org", "*.a.org", "127.0.0.1", "a" * 64, " ")),
        ({"env": {"A B": ""}}, "env[A B]"),
        ({"health_path": "health", "port": 80}, "healthPath"),
        *(({"volume": ApplicationVolume(path=path)}, "volume.path") for path in ("data", "/", "/a/..")),
        *(({"volume": ApplicationVolume(path="/a", size=size)}, "volume.size") for size in ("10", "10GB", "500m")),
        ({"volume": DATA, "replicas": 2}, "replicas"),
    ],
)
def test_error_names_the_field(fields: dict[str, Any], named: str) -> None:
    with pytest.raises(Invalid) as raised:
        deployed({}, **fields)
    assert [cause.field for cause in raised.value.causes] == [named]


@pytest.mark.parametrize(
    ("target", "has_sidecar", "expected"), [(8080, False, "main"), (8000, False, 8000), (8080, True, 8080)]
)
def test_update_corrects_a_target_port_that_leads_nowhere(target: int, has_sidecar: bool, expected: object) -> None:
    live = deployed({}, port=8000)
    live["Service"]["spec"]["ports"] = [
        {"name": "main", "port": 8000, "targetPort": target},
        {"name": "metrics", "port": 9090, "targetPort": 9090},
    ]
    live["Deployment"]["spec"]["template"]["spec"]["containers"] += [{"name": "login", "image": "a"}] * has_sidecar
    assert [each["targetPort"] for each in deployed(live)["Service"]["spec"]["ports"]] == [expected, 9090]


def test_update_changes_only_what_it_specifies() -> None:
    live = deployed({}, port=80, host="a.org", env={"A": "1"}, volume=DATA, health_path="/up", env_secrets=("db",))
    live[CLAIM]["spec"]["resources"]["requests"]["storage"] = "5Gi"
    main_container(live["Deployment"])["resources"] = {"limits": {"memory": "1Gi"}}
    assert deployed(live, (9000,)) == deployed(live, host="A.org.", volume=DATA, env_secrets=("db",)) == live
    changed = deployed(live, env={"B": "2"}, host="b.org")
    assert [each["name"] for each in main_container(changed["Deployment"])["env"]] == ["A", "B"]
    assert ingress_hosts(changed["Ingress"]) == changed["Ingress"]["spec"]["tls"][0]["hosts"] == ["b.org"]


def test_port_follows_the_image_and_the_old_service_port_stays() -> None:
    live = deployed(deployed({}, (80,)), (3000,))
    assert [each["containerPort"] for each in main_container(live["Deployment"])["ports"]] == [3000]
    assert [each["port"] for each in live["Service"]["spec"]["ports"]] == [80, 3000]


def test_volume_never_has_two_writers() -> None:
    for live in (deployed({}, volume=DATA), deployed(deployed({}), volume=DATA)):
        assert live["Deployment"]["spec"]["strategy"] == {"type": "Recreate"}
        assert live[CLAIM]["spec"]["accessModes"] == ["ReadWriteOncePod"]
    with pytest.raises(Conflict, match="only one pod"):
        deployed(deployed({}, replicas=3), volume=DATA)
