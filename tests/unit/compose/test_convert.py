"""Tests of the objects that a Compose project converts to, and that no setting is dropped silently."""

from __future__ import annotations

import base64
import os
from pathlib import Path

import pytest

from orchestr8.client.manifests import ManifestError
from orchestr8.compose import keys, shapes
from orchestr8.compose.convert import ConvertedProject
from orchestr8.worker.agent.environment import expand
from tests.support.compose.samples import SAMPLES, converted, find, one_service, pod, write


@pytest.fixture(scope="module")
def everything() -> ConvertedProject:
    return converted(SAMPLES["everything"])


def of(keys: str, rest: str = "", node: str = "") -> ConvertedProject:
    write({"compose.yaml": one_service(keys, rest)})
    return converted(node=node)


def mounted(conversion: ConvertedProject, service: str, target: str) -> dict:
    spec = pod(conversion, service)
    (mount,) = (each for each in spec["containers"][0]["volumeMounts"] if each["mountPath"] == target)
    (volume,) = (each for each in spec["volumes"] if each["name"] == mount["name"])
    return {key: value for key, value in (mount | volume).items() if key not in ("name", "mountPath")}


def test_services_are_ordered_by_dependency_without_warnings(everything) -> None:
    order = list(everything.services)
    assert max(order.index("db"), order.index("migrate")) < order.index("web_1")
    assert everything.warnings == []


def test_dollar_signs_reach_the_container_intact(everything) -> None:
    (container,) = pod(everything, "web_1")["containers"]
    assert container["command"] == ["/bin/sh", "-c"]
    assert [expand(word, {"date": "replaced"}) for word in container["args"]] == ["echo $(date) $$ $HOME"]


def test_env_files_become_a_secret_that_environment_overrides(everything) -> None:
    spec = pod(everything, "web_1")
    assert spec["containers"][0]["envFrom"] == [{"secretRef": {"name": "web-1-env-file"}}]
    data = find(everything, "Secret", "web-1-env-file")["data"]
    assert base64.b64decode(data["F"]) == b"$(date) costs 5$" and "LEVEL" not in data
    assert {"name": "LEVEL", "value": "debug"} in spec["containers"][0]["env"]
    assert spec["enableServiceLinks"] is False


def test_service_gets_all_its_dns_aliases(everything) -> None:
    service = find(everything, "Service", "web-1")
    assert service["spec"]["clusterIP"] == "None" and service["spec"]["publishNotReadyAddresses"]
    aliases = "every_thing_web_1,front,tasks.web_1,web.example.org,web_1,www.example.org"
    assert service["metadata"]["annotations"] == {
        "orchestr8.io/dns-aliases": aliases,
        "orchestr8.io/resolves-to": "web-1-stable-ip",
    }
    assert find(everything, "Service", "db")["metadata"]["annotations"]["orchestr8.io/dns-aliases"] == "database"


def test_ports_are_published_according_to_their_mode(everything) -> None:
    def ports(name: str) -> list[tuple]:
        listed = find(everything, "Service", name)["spec"]["ports"]
        return [(each["port"], each["targetPort"], each["protocol"]) for each in listed]

    udp = [(9000, 7000, "UDP"), (9001, 7001, "UDP")]
    assert ports("web-1-published") == [
        (8080, 80, "TCP"),
        *udp,
        (9100, 7100, "TCP"),
        (8081, 81, "TCP"),
        (8082, 82, "TCP"),
    ]
    assert ports("web-1-node-ports") == [(3000, 3000, "TCP")]
    assert pod(everything, "web_1")["containers"][0]["ports"] == [
        {"containerPort": 443, "hostPort": 8443, "hostIP": "192.0.2.1", "protocol": "TCP"},
        {"containerPort": 53, "hostPort": 5353, "protocol": "UDP"},
    ]


def test_loopback_port_is_not_published(directory) -> None:
    conversion = of("ports: ['127.0.0.1:5432:5432']")
    assert [each["kind"] for each in conversion.objects] == ["Service", "Service", "NetworkPolicy", "Deployment"]
    assert [list(rule) for rule in find(conversion, "NetworkPolicy", "web")["spec"]["ingress"]] == [["from"]]
    assert "`orchestr8 port-forward deploy/web 5432:5432 -n NAMESPACE`" in conversion.warnings[0]


def test_networks_allow_their_members_and_internal_ones_block_egress(everything) -> None:
    back = {"podSelector": {"matchLabels": {"network.compose.orchestr8.io/every_thing_back": "member"}}}
    edge = {"podSelector": {"matchLabels": {"network.compose.orchestr8.io/edge": "member"}}, "namespaceSelector": {}}
    database, web, debug = (find(everything, "NetworkPolicy", name)["spec"] for name in ("db", "web-1", "debug"))
    assert (database["ingress"], database["egress"]) == ([{"from": [back]}], [{"to": [back]}])
    assert web["ingress"][0] == {"from": [edge, back]} and web["policyTypes"] == ["Ingress"]
    assert debug["policyTypes"] == ["Ingress", "Egress"] and not {"ingress", "egress"} & set(debug)


def test_healthcheck_sets_readiness_but_not_liveness(everything) -> None:
    (container,) = pod(everything, "db")["containers"]
    check = {"exec": {"command": ["/bin/sh", "-c", "pg_isready -U $POSTGRES_USER"]}, "timeoutSeconds": 2}
    assert container["readinessProbe"] == check | {"periodSeconds": 10, "failureThreshold": 5}
    assert container["startupProbe"] == check | {"periodSeconds": 5, "failureThreshold": 2**31 - 1}
    assert "livenessProbe" not in container and "readinessProbe" not in pod(everything, "migrate")["containers"][0]


def test_limit_does_not_imply_a_request(everything) -> None:
    assert pod(everything, "web_1")["containers"][0]["resources"] == {
        "limits": {"cpu": "500m", "memory": "1536Mi", "nvidia.com/gpu": "2"},
        "requests": {"cpu": "0", "memory": "20Mi"},
    }


def test_every_mount_type_is_converted(everything) -> None:
    data = {"persistentVolumeClaim": {"claimName": "data"}}
    assert mounted(everything, "web_1", "/more") == data | {"readOnly": True, "subPath": "more"}
    assert mounted(everything, "debug", "/export") == data | {"readOnly": True}
    assert mounted(everything, "web_1", "/share") == {
        "nfs": {"server": "192.0.2.9", "path": "/export", "readOnly": True}
    }
    assert mounted(everything, "web_1", "/tmp") == {"emptyDir": {"medium": "Memory", "sizeLimit": "32Mi"}}
    token = mounted(everything, "web_1", "/run/secrets/api token")
    assert [(each["path"], each["mode"]) for each in token["secret"]["items"]] == [(token["subPath"], 0o400)]
    assert mounted(everything, "web_1", "/run/secrets/outside")["secret"]["secretName"] == "from-vault"
    assert base64.b64decode(find(everything, "Secret", "web-1-etc-motd")["data"]["motd"]) == b"version 1.2\n"
    assert [each["metadata"]["name"] for each in everything.claims] == ["database", "data"]


@pytest.mark.parametrize(("deploy", "remedy"), [("replicas: 2", "a named volume"), ("mode: global", "a bind mount")])
def test_anonymous_volume_of_several_pods_is_refused(directory, deploy, remedy) -> None:
    with pytest.raises(ManifestError, match=f"/uploads is an anonymous volume.*mount {remedy} there"):
        of(f"volumes: [/uploads], deploy: {{{deploy}}}")


def test_volume_is_filled_from_the_image_unless_nocopy_is_set(directory) -> None:
    template = find(of("volumes: ['data:/a:nocopy', /b]", "volumes: {data: }"), "Deployment", "web")["spec"]["template"]
    names = {each["mountPath"]: each["name"] for each in template["spec"]["containers"][0]["volumeMounts"]}
    assert template["metadata"]["annotations"]["orchestr8.io/fill-from-image"] == names["/b"]


def test_services_that_share_volumes_are_kept_on_one_node(everything) -> None:
    rules = [pod(everything, name).get("affinity", {}).get("podAffinity") for name in ("db", "web_1", "migrate")]
    rules = [(each or {}).get("requiredDuringSchedulingIgnoredDuringExecution") for each in rules]
    assert rules[0] and rules[0] == rules[1] and rules[2] is None


@pytest.mark.parametrize(
    ("keys", "kind", "fields"),
    [
        ("", "Deployment", {"replicas": 1, "strategy": {"type": "Recreate"}}),
        ("restart: on-failure, scale: 0", "Deployment", {"replicas": 0}),
        ("restart: 'no'", "Job", {"backoffLimit": 0, "completions": 1}),
        ("restart: no", "Job", {"backoffLimit": 0}),
        ("restart: 'on-failure:3', deploy: {mode: replicated-job, replicas: 2}", "Job", {"backoffLimit": 3}),
        ("deploy: {mode: global}", "DaemonSet", {}),
        (
            "deploy: {replicas: 4, update_config: {parallelism: 2}}",
            "Deployment",
            {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 2}}},
        ),
    ],
)
def test_only_run_to_completion_services_become_jobs(directory, keys: str, kind: str, fields: dict) -> None:
    assert fields.items() <= find(of(keys), kind, "web")["spec"].items()


def test_project_files_are_mounted_from_their_node_or_copied(directory) -> None:
    write({"conf/a.conf": "a", "conf/sub/b.conf": "b", "key.pem": "-----BEGIN PRIVATE KEY-----"})
    keys = "volumes: [./conf:/conf, './key.pem:/key.pem:ro']"
    on_node = of(keys, node="w1")
    assert mounted(on_node, "web", "/conf") == {"hostPath": {"path": str(directory / "conf")}}
    assert pod(on_node, "web")["nodeSelector"] == {"kubernetes.io/hostname": "w1"} and on_node.warnings == []
    copied = of(keys)
    data = find(copied, "Secret", "web-conf")["data"]
    items = mounted(copied, "web", "/conf")["secret"]["items"]
    assert {each["path"]: base64.b64decode(data[each["key"]]) for each in items} == {"a.conf": b"a", "sub/b.conf": b"b"}
    assert "secret" in mounted(copied, "web", "/key.pem") and "nodeSelector" not in pod(copied, "web")
    assert [each.partition(": add")[0] for each in copied.warnings] == [
        "services.web.volumes: /conf is a read-only copy"
    ]


@pytest.mark.parametrize(
    ("source", "why"), [("missing", "No such file"), ("big", "more than 1 MB"), ("pipe", "not a regular file")]
)
def test_files_that_cannot_be_copied_are_rejected(directory, source: str, why: str) -> None:
    Path("big").write_bytes(bytes(1 << 20))
    os.mkfifo("pipe")
    with pytest.raises(ManifestError, match=f"{why}.*--bind-node"):
        of(f"volumes: [./{source}:/data]")


def test_changed_file_rolls_its_service_and_restart_dependents(directory) -> None:
    rest = "  api: {image: a, depends_on: {web: {condition: service_started, restart: true}}}\n"
    rest += "  other: {image: a, depends_on: [web]}\nsecrets: {key: {file: key}}"
    conversions = []
    for key in ("one", "one", "two"):
        write({"key": key})
        conversions.append(of("secrets: [key]", rest).services)
    first, same, changed = conversions
    assert first == same and [name for name in first if first[name][-1] != changed[name][-1]] == ["web", "api"]


@pytest.mark.parametrize(
    "key", [key for key, shape in keys.SERVICE.items() if isinstance(shape, shapes.UnsupportedKey)]
)
def test_unsupported_key_is_reported(directory, key: str) -> None:
    if keys.SERVICE[key].is_refused:
        with pytest.raises(ManifestError, match=f"services.web.{key}: not supported: "):
            of(f"{key}: odd")
    else:
        (warning,) = of(f"{key}: odd").warnings
        assert warning.startswith(f"services.web.{key}: has no effect: ")


@pytest.mark.parametrize(
    ("keys", "warning"),
    [
        ("build: .", "services.web.build: images are not built"),
        ("command: a && b", "services.web.command: the command is cut off before '&& b'"),
        ("hostname: '${UNSET}'", "the variable UNSET is not set"),
        ("restart: 'on-failure:3'", "services.web.restart: the number of restarts is not limited"),
        ("restart: on-failure, deploy: {mode: global}", "services.web.restart: a global service is restarted"),
        ("sysctls: [vm.max_map_count=1]", "services.web.sysctls.vm.max_map_count: has no effect"),
        ("sysctls: [net.core.somaxconn=9], network_mode: host", "services.web.sysctls.net.core.somaxconn: has no"),
        ("runtime: nvidia", "services.web.runtime: the container gets 1 of a node's GPUs"),
        ("devices: [nvidia.com/gpu=all]", "services.web.devices: the container gets one nvidia.com/gpu"),
        ("healthcheck: {interval: 5s}", "services.web.healthcheck: has no effect"),
        ("labels: {traefik.enable: true}", "services.web.labels: no proxy"),
        ("volumes: [/srv:/srv]", "services.web.volumes: /srv is mounted from whichever node"),
        ("volumes: ['/etc/localtime:/l:z']", "services.web.volumes[0].bind.selinux: has no effect"),
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "services.web.networks.default.ipv4_address: has no effect"),
        ("extra_hosts: ['host.docker.internal:host-gateway']", "services.web.extra_hosts: has no effect"),
        (
            "deploy: {placement: {constraints: [node.role == manager]}}",
            "services.web.deploy.placement.constraints: has",
        ),
        ("network_mode: host, ports: ['80:80']", "services.web.ports: has no effect"),
    ],
)
def test_unsupported_value_causes_a_warning(directory, keys: str, warning: str) -> None:
    assert [each[: len(warning)] for each in of(keys).warnings] == [warning]


def test_all_blocking_errors_are_reported_together(directory) -> None:
    keys = "user: 'a b', ports: ['22:22'], runtime: kata, network_mode: 'container:vpn', secrets: [key]"
    rest = "  Web: {image: 'app:', volumes: [/var/run/docker.sock:/s, 'data:/d']}\n"
    with pytest.raises(ManifestError) as raised:
        of(keys, rest + "volumes: {data: {driver: rexray}}\nsecrets: {key: {file: missing}}")
    assert sorted(line.split(": ")[0].strip() for line in raised.value.message.splitlines()[1:]) == [
        *("secrets.key", "services.Web", "services.Web.image", "services.Web.volumes", "services.web.network_mode"),
        *("services.web.runtime", "services.web.user", "volumes.data.driver"),
    ]
    with pytest.raises(ManifestError, match=r"services\.web\.ports: not supported: port 22/TCP"):
        of("ports: ['22:22']")
