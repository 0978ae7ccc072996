"""Tests of the conversion of shared pods, restart policies, devices and the volumes of images."""

from __future__ import annotations

import json

import pytest

from orchestr8.applications.image_volumes import volume_paths
from orchestr8.client.manifests import ManifestError
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.cluster_inputs import ClusterInputs
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.files import Options
from orchestr8.compose.live import claims_apart
from orchestr8.compose.objects import claims_in
from orchestr8.compose.project import load, read_local
from tests.support.compose.samples import PROJECTS, converted, find, one_service, pod, write


def of(keys: str, rest: str = "", node: str = "w1", **state: object) -> ConvertedProject:
    write({"compose.yaml": one_service(keys, rest)})
    return convert(load(Options()), BindSources(node, read_local), ClusterInputs(**state))


def annotations(conversion: ConvertedProject, service: str = "web") -> dict[str, str]:
    return conversion.services[service][-1]["spec"]["template"]["metadata"]["annotations"]


def options(conversion: ConvertedProject, service: str = "web") -> dict:
    return json.loads(annotations(conversion, service)["orchestr8.io/docker-options"])


def test_a_vpn_and_its_client_share_a_pod() -> None:
    conversion = converted(Options(directory=str(PROJECTS / "compose-refused")), "w1")
    spec = pod(conversion, "tunnel")
    assert list(conversion.services) == ["tunnel"] and conversion.warnings == [] and "nodeSelector" not in spec
    assert spec["securityContext"] == {"sysctls": [{"name": "net.ipv4.conf.all.src_valid_mark", "value": "1"}]}
    assert options(conversion, "tunnel") == {
        "tunnel": {"devices": {"/dev/net/tun": "rwm"}, "restartPolicy": "OnFailure"},
        "fetcher": {"user": "nobody", "after": {"tunnel": "started"}, "restartPolicy": "OnFailure"},
    }
    assert spec["containers"][1]["securityContext"]["runAsNonRoot"], "it must never run as root"


def test_a_pod_waits_for_the_dependencies_of_all_its_services_unless_they_wait_for_it(directory) -> None:
    rest = "  app: {image: a, network_mode: 'container:vpn', depends_on: [db, ui], volumes: [/d]}\n"
    rest += "  ui: {image: a, depends_on: [web]}\n  db: {image: a}"
    conversion = of("container_name: vpn, volumes: [/d]", rest)
    assert list(conversion.pods) == ["db", "web", "ui"] and conversion.pods["web"].members == ("web", "app")
    assert [each.partition(": has no effect")[0] for each in conversion.warnings] == ["services.app.depends_on.ui"]
    assert len({each["name"] for each in pod(conversion, "web")["volumes"]}) == 2


def test_a_service_that_shares_only_processes_keeps_its_name_and_ports(directory) -> None:
    conversion = of("", "  app: {image: a, pid: 'service:web', ports: ['80:80']}")
    assert pod(conversion, "web")["shareProcessNamespace"] and "share their network" in conversion.warnings[0]
    for name in ("app", "app-stable-ip", "app-published"):
        assert find(conversion, "Service", name)["spec"]["selector"]["compose.orchestr8.io/service"] == "web"


@pytest.mark.parametrize(
    ("keys", "other", "why"),
    [
        ("scale: 2", "network_mode: 'service:web'", "same number of replicas"),
        ("sysctls: [net.a=1]", "network_mode: 'service:web', sysctls: [net.a=2]", "different values"),
        ("network_mode: host", "pid: 'service:web'", "must all use the host's network"),
        ("devices: ['/dev/a:/dev/b:x']", "", "a combination of r, w and m"),
        ("devices: [ttyUSB0]", "", "neither an absolute path nor a CDI name"),
    ],
)
def test_contradictions_are_rejected(directory, keys: str, other: str, why: str) -> None:
    with pytest.raises(ManifestError, match=why):
        of(keys, f"  app: {{image: a, {other}}}")


def test_a_device_pins_the_pod_to_the_bind_node(directory) -> None:
    conversion = of("devices: ['/dev/ttyUSB0:/dev/zigbee', '/dev/dri/:/dev/dri/:r'], group_add: [video, '20']")
    assert options(conversion) == {"web": {"devices": {"/dev/zigbee": "rwm", "/dev/dri": "r"}, "groups": ["video"]}}
    assert pod(conversion, "web")["nodeSelector"] == {"kubernetes.io/hostname": "w1"}


@pytest.mark.parametrize(
    ("keys", "may_finish"),
    [
        ("", True),
        ("restart: on-failure", True),
        ("deploy: {replicas: 2}", True),
        ("restart: unless-stopped", False),
        ("deploy: {mode: replicated}", False),
        ("deploy: {mode: global}", False),
    ],
)
def test_only_a_service_that_docker_would_not_restart_may_finish(directory, keys: str, may_finish: bool) -> None:
    assert ("orchestr8.io/restart-policy" in annotations(of(keys))) == may_finish


@pytest.mark.parametrize("keys", ["deploy: {endpoint_mode: dnsrr}", "network_mode: host"])
def test_some_names_resolve_to_the_pods(directory, keys: str) -> None:
    assert [each["metadata"]["name"] for each in of(keys).objects if each["kind"] == "Service"] == ["web"]


def test_an_images_volume_gets_its_own_claim_unless_the_path_is_mounted(directory) -> None:
    paths = volume_paths(["/data/", "cache", "/logs", "/"])
    rest = "  copy: {image: a, volumes_from: [web]}\nvolumes: {web-data: }"
    conversion = of("volumes: ['web-data:/logs'], tmpfs: [/cache]", rest, image_volumes={"web": paths, "copy": paths})
    named, own = sorted(each["metadata"]["name"] for each in conversion.claims)
    assert named == "web-data" and own.startswith("web-data-")
    assert claims_in(conversion.services["copy"][-1]) == claims_in(conversion.services["web"][-1]) == {named, own}


def test_the_claim_stays_when_its_path_enters_or_leaves_the_file(directory) -> None:
    volumes = {"web": ["/data"]}
    for before, after in (("", "volumes: [/data]"), ("volumes: [/data]", "")):
        (claim,) = of(before, image_volumes=volumes).claims
        assert of(after, image_volumes=volumes, claims={claim["metadata"]["name"]: "web"}).claims == [claim]


def test_an_images_volume_does_not_make_a_job_run_again(directory) -> None:
    jobs = (find(of("restart: 'no'", image_volumes=each), "Job", "web") for each in ({}, {"web": ["/data"]}))
    assert len({each["metadata"]["annotations"]["compose.orchestr8.io/spec-digest"] for each in jobs}) == 1


@pytest.mark.parametrize(
    ("keys", "nodes", "moves"),
    [
        ("volumes: ['a:/a', 'shared:/s']", {"a": "w1", "b": "w2"}, [("b", "w1")]),
        ("volumes: ['a:/a', 'shared:/s']", {"a": "w1", "b": "w2", "shared": ""}, []),
        ("volumes: ['a:/a']", {"a": "w1", "b": "w2"}, []),
        ("volumes: ['a:/a', '/srv:/srv']", {"a": "w2"}, [("a", "w1")]),
    ],
)
def test_claims_that_an_edit_needs_on_another_node_are_found(directory, keys: str, nodes: dict, moves: list) -> None:
    conversion = of(keys, "  db: {image: a, volumes: ['b:/b', 'shared:/s']}\nvolumes: {a: , b: , shared: }")
    assert claims_apart([each[-1] for each in conversion.services.values()], nodes) == moves
