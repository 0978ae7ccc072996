"""Conformance tests of the files and environment variables that containers receive.

Three pods mount all volumes and variables and print what they find: as root, as a non-root user, and as a user with an
fsGroup. A fourth pod runs while the objects behind its files are created, updated and deleted.
"""

from __future__ import annotations

import base64
import textwrap
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from orchestr8.api.machinery import quantity
from tests.cluster.api import NODES, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import config_map, container, pod
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import ended, inside, mount, output, runs, secret

conformance, param = pytest.mark.conformance, pytest.param
DATA = {"data-1": "value-1"}
BINARY = base64.b64encode(bytes([0xDE, 0xCA, 0xFE, 0xBA, 0xD0, 0xFE, 0xFF])).decode()
AT = [{"key": "data-1", "path": "path/to/data-2"}]
# The options of a ConfigMap or Secret volume, apart from its name.
FORMS: dict[str, dict[str, Any]] = {
    "whole": {},
    "mode": {"defaultMode": 0o400},
    "items": {"items": AT},
    "item-mode": {"items": [{**AT[0], "mode": 0o400}]},
    "group": {"defaultMode": 0o440},
}
RESOURCES = {"requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "64Mi"}}
SIZES = {"cpu": "1m", "memory": "1Mi"}


def volume(where: str, kind: str, source: str, **fields: Any) -> Object:
    """Return a volume source. ``where`` is plain or projected, and ``kind`` is map (ConfigMap) or key (Secret)."""
    field, name = ("configMap", "name") if kind == "map" else ("secret", "secretName" if where == "plain" else "name")
    if where == "plain":
        return {field: {name: source, **fields}}
    mode = {key: fields.pop(key) for key in ("defaultMode",) if key in fields}
    return {"projected": {**mode, "sources": [{field: {name: source, **fields}}]}}


def downward_api(where: str, items: list[Object], **fields: Any) -> Object:
    """Return a downward API volume source."""
    if where == "plain":
        return {"downwardAPI": {"items": items, **fields}}
    return {"projected": {"sources": [{"downwardAPI": {"items": items}}], **fields}}


def field(path: str) -> Object:
    return {"fieldRef": {"fieldPath": path}}


def size(of: str) -> Object:
    return {"resourceFieldRef": {"containerName": "main", "resource": of, "divisor": SIZES[of.partition(".")[2]]}}


SIZED = ("limits.cpu", "limits.memory", "requests.cpu", "requests.memory")
DOWNWARD_ITEMS = [
    {"path": "name", "mode": 0o400, **field("metadata.name")},
    *({"path": of, **size(of)} for of in SIZED),
]
ALL = [
    {"configMap": {"name": "given"}},
    {"secret": {"name": "given", "items": AT}},
    {"downwardAPI": {"items": DOWNWARD_ITEMS}},
]
VOLUMES: dict[str, Object] = {
    **{
        f"{where}-{kind}-{form}": volume(where, kind, "given", **fields)
        for where in ("plain", "projected")
        for kind in ("map", "key")
        for form, fields in FORMS.items()
    },
    **{f"{where}-self": downward_api(where, DOWNWARD_ITEMS) for where in ("plain", "projected")},
    **{
        f"{where}-self-mode": downward_api(where, DOWNWARD_ITEMS[1:], defaultMode=0o400)
        for where in ("plain", "projected")
    },
    "projected-all": {"projected": {"sources": ALL}},
    "disk": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory"}},
}
PARTS = {
    "map": ("plain-map-whole", "data-1"),
    "self": ("plain-self", "name"),
    "projected": ("projected-all", "data-1"),
    "key": ("plain-key-whole", "data-1"),
}
VARIABLES: list[Object] = [
    {"name": "OF_MAP", "valueFrom": {"configMapKeyRef": {"name": "given", "key": "data-1"}}},
    {"name": "OF_KEY", "valueFrom": {"secretKeyRef": {"name": "given", "key": "data-1"}}},
    *(
        {"name": path, "valueFrom": field(path)}
        for path in ("metadata.name", "metadata.namespace", "metadata.uid", "status.podIP", "status.hostIP")
    ),
    {"name": "status.hostIPs", "valueFrom": field("status.hostIPs")},
    *({"name": of, "valueFrom": size(of)} for of in SIZED),
]
PREFIXES = ("", "p-", "1.", "$_-")
ENVIRONMENT = [
    {"prefix": f"{prefix}{kind}-", source: {"name": "given"}}
    for kind, source in (("map", "configMapRef"), ("key", "secretRef"))
    for prefix in PREFIXES
]
SCRIPT = textwrap.dedent("""
    cd /v
    for file in $(find . -follow -type f | grep -v '/\\.\\.' | cut -c3- | sort); do
        echo $file $(stat -Lc %a $file) $(cat $file 2>/dev/null)
    done
    for medium in disk memory; do
        echo $medium $(stat -c %a $medium) $(awk -v at=/v/$medium '$2 == at {print $3}' /proc/mounts | grep tmpfs)
        for mode in 644 666 777; do
            echo mine >$medium/$mode; chmod $mode $medium/$mode
            echo $medium/$mode $(stat -c %a $medium/$mode) $(cat $medium/$mode)
        done
    done
    for part in /sub/*; do echo $part $(cat $part); done
    echo onto-a-file $(cat /tmp/.keep)
    echo binary $(base64 /binary/dump) $(cat /binary/text)
    echo hosts $(grep -c "$(hostname)\\$" /etc/hosts)
    echo user $(id -u) $(id -g) $(awk '/NoNewPrivs/ {print $2}' /proc/self/status)
    echo x 2>/dev/null >/written && echo root can be written to
    tr '\\0' '\\n' </proc/1/environ
""")


@pytest.fixture(scope="module")
def outputs(shared_cluster: Cluster, here: Space) -> Iterator[dict[str, list[str]]]:
    """Yield the output lines of each pod."""
    elsewhere = "/api/v1/namespaces/default/secrets"
    here.api.request("POST", elsewhere, secret("given", **{"data-1": "of another namespace"}))
    here.create(config_map("given", **DATA), secret("given", **DATA))
    here.create({**config_map("binary", text="plain"), "binaryData": {"dump": BINARY}})
    mounts = [
        *(mount(name, f"/v/{name}") for name in VOLUMES),
        *(mount(name, f"/sub/{part}", subPath=path) for part, (name, path) in PARTS.items()),
        mount("plain-map-whole", "/tmp/.keep", subPath="data-1"),
        mount("binary", "/binary"),
    ]
    main = container(SCRIPT, volumeMounts=mounts, env=VARIABLES, envFrom=ENVIRONMENT)
    volumes = [{"name": name, **source} for name, source in VOLUMES.items()]
    volumes.append({"name": "binary", "configMap": {"name": "binary"}})
    confined = {**main, "securityContext": {"allowPrivilegeEscalation": False}}
    user = {"runAsUser": 1000, "runAsGroup": 2002}
    for name, each, context in (
        ("root", {**main, "resources": RESOURCES}, {}),
        ("user", confined, user),
        ("group", confined, {**user, "fsGroup": 1001}),
    ):
        if name == "group":
            volumes = [*volumes, {"name": "hosts", "hostPath": {"path": "/etc/hosts", "type": "File"}}]
            each = {**each, "volumeMounts": [*mounts, mount("hosts", "/etc/hosts")]}
        here.create(pod(name, each, volumes=volumes, restartPolicy="Never", securityContext=context))
    yield {name: output(shared_cluster, here, name) for name in ("root", "user", "group")}
    ended(here, "root", "user", "group")
    here.api.request("DELETE", f"{elsewhere}/given")


@pytest.mark.parametrize(
    ("who", "line"),
    [
        param("root", "plain-map-whole/data-1 644 value-1", marks=conformance("ConfigMap Volume, without mapping")),
        param(
            "root",
            "plain-map-mode/data-1 400 value-1",
            marks=conformance("ConfigMap Volume, without mapping, volume mode set"),
        ),
        param(
            "root", "plain-map-items/path/to/data-2 644 value-1", marks=conformance("ConfigMap Volume, with mapping")
        ),
        param(
            "root",
            "plain-map-item-mode/path/to/data-2 400 value-1",
            marks=conformance("ConfigMap Volume, with mapping, volume mode set"),
        ),
        param(
            "user",
            "plain-map-whole/data-1 644 value-1",
            marks=conformance("ConfigMap Volume, without mapping, non-root user"),
        ),
        param(
            "user",
            "plain-map-items/path/to/data-2 644 value-1",
            marks=conformance("ConfigMap Volume, with mapping, non-root user"),
        ),
        param(
            "root",
            "projected-map-whole/data-1 644 value-1",
            marks=conformance("Projected Volume, ConfigMap, volume mode default"),
        ),
        param(
            "root",
            "projected-map-mode/data-1 400 value-1",
            marks=conformance("Projected Volume, ConfigMap, volume mode 0400"),
        ),
        param(
            "root",
            "projected-map-items/path/to/data-2 644 value-1",
            marks=conformance("Projected Volume, ConfigMap, mapped"),
        ),
        param(
            "root",
            "projected-map-item-mode/path/to/data-2 400 value-1",
            marks=conformance("Projected Volume, ConfigMap, mapped, volume mode 0400"),
        ),
        param(
            "user",
            "projected-map-whole/data-1 644 value-1",
            marks=conformance("Projected Volume, ConfigMap, non-root user"),
        ),
        param(
            "user",
            "projected-map-items/path/to/data-2 644 value-1",
            marks=conformance("Projected Volume, ConfigMap, mapped, non-root user"),
        ),
        param(
            "root",
            "plain-key-whole/data-1 644 value-1",
            marks=conformance(
                "Secrets Volume, default",
                "Secrets Volume, volume mode default, secret with same name in different namespace",
            ),
        ),
        param("root", "plain-key-mode/data-1 400 value-1", marks=conformance("Secrets Volume, volume mode 0400")),
        param("root", "plain-key-items/path/to/data-2 644 value-1", marks=conformance("Secrets Volume, mapping")),
        param(
            "root",
            "plain-key-item-mode/path/to/data-2 400 value-1",
            marks=conformance("Secrets Volume, mapping, volume mode 0400"),
        ),
        param(
            "group",
            "plain-key-group/data-1 440 value-1",
            marks=conformance("Secrets Volume, volume mode 0440, fsGroup 1001 and uid 1000"),
        ),
        param(
            "root",
            "projected-key-whole/data-1 644 value-1",
            marks=conformance("Projected Volume, Secrets, volume mode default"),
        ),
        param(
            "root",
            "projected-key-mode/data-1 400 value-1",
            marks=conformance("Projected Volume, Secrets, volume mode 0400"),
        ),
        param(
            "root",
            "projected-key-items/path/to/data-2 644 value-1",
            marks=conformance("Projected Volume, Secrets, mapped"),
        ),
        param(
            "root",
            "projected-key-item-mode/path/to/data-2 400 value-1",
            marks=conformance("Projected Volume, Secrets, mapped, volume mode 0400"),
        ),
        param(
            "group",
            "projected-key-group/data-1 440 value-1",
            marks=conformance("Project Volume, Secrets, non-root, custom fsGroup"),
        ),
        param("root", "plain-self/name 400 root", marks=conformance("DownwardAPI volume, file mode 0400")),
        param("root", "plain-self-mode/limits.cpu 400 1250", marks=conformance("DownwardAPI volume, volume mode 0400")),
        param("root", "/sub/self root", marks=conformance("DownwardAPI volume, pod name")),
        param("root", "plain-self/limits.cpu 644 1250", marks=conformance("DownwardAPI volume, CPU limits")),
        param("root", "plain-self/limits.memory 644 64", marks=conformance("DownwardAPI volume, memory limits")),
        param("root", "plain-self/requests.cpu 644 250", marks=conformance("DownwardAPI volume, CPU request")),
        param("root", "plain-self/requests.memory 644 32", marks=conformance("DownwardAPI volume, memory request")),
        param(
            "root",
            "projected-self/name 400 root",
            marks=conformance(
                "Projected Volume, DownwardAPI, pod name", "Projected Volume, DownwardAPI, volume mode 0400 (one file)"
            ),
        ),
        param(
            "root",
            "projected-self-mode/limits.cpu 400 1250",
            marks=conformance("Projected Volume, DownwardAPI, volume mode 0400"),
        ),
        param(
            "root", "projected-self/limits.cpu 644 1250", marks=conformance("Projected Volume, DownwardAPI, CPU limits")
        ),
        param(
            "root",
            "projected-self/limits.memory 644 64",
            marks=conformance("Projected Volume, DownwardAPI, memory limits"),
        ),
        param(
            "root",
            "projected-self/requests.cpu 644 250",
            marks=conformance("Projected Volume, DownwardAPI, CPU request"),
        ),
        param(
            "root",
            "projected-self/requests.memory 644 32",
            marks=conformance("Projected Volume, DownwardAPI, memory request"),
        ),
        param("root", "disk 777", marks=conformance("EmptyDir, medium default, volume mode default")),
        param("root", "memory 777 tmpfs", marks=conformance("EmptyDir, medium memory, volume mode default")),
        param("root", "disk/644 644 mine", marks=conformance("EmptyDir, medium default, volume mode 0644")),
        param("root", "disk/666 666 mine", marks=conformance("EmptyDir, medium default, volume mode 0666")),
        param("root", "disk/777 777 mine", marks=conformance("EmptyDir, medium default, volume mode 0777")),
        param("root", "memory/644 644 mine", marks=conformance("EmptyDir, medium memory, volume mode 0644")),
        param("root", "memory/666 666 mine", marks=conformance("EmptyDir, medium memory, volume mode 0666")),
        param("root", "memory/777 777 mine", marks=conformance("EmptyDir, medium memory, volume mode 0777")),
        param(
            "user", "disk/644 644 mine", marks=conformance("EmptyDir, medium default, volume mode 0644 (non-root user)")
        ),
        param(
            "user", "disk/666 666 mine", marks=conformance("EmptyDir, medium default, volume mode 0666 (non-root user)")
        ),
        param(
            "user", "disk/777 777 mine", marks=conformance("EmptyDir, medium default, volume mode 0777 (non-root user)")
        ),
        param(
            "user", "memory/644 644 mine", marks=conformance("EmptyDir, medium memory, volume mode 0644, non-root user")
        ),
        param(
            "user",
            "memory/666 666 mine",
            marks=conformance("EmptyDir, medium memory, volume mode 0666,, non-root user"),
        ),
        param(
            "user", "memory/777 777 mine", marks=conformance("EmptyDir, medium memory, volume mode 0777, non-root user")
        ),
        param("root", "/sub/map value-1", marks=conformance("SubPath: Reading content from a configmap volume.")),
        param(
            "root",
            "onto-a-file value-1",
            marks=conformance("SubPath: Reading content from a configmap volume. (onto a file)"),
        ),
        param("root", "/sub/self root", marks=conformance("SubPath: Reading content from a downwardAPI volume.")),
        param("root", "/sub/projected value-1", marks=conformance("SubPath: Reading content from a projected volume.")),
        param("root", "/sub/key value-1", marks=conformance("SubPath: Reading content from a secret volume.")),
        param("root", f"binary {BINARY} plain", marks=conformance("ConfigMap Volume, text data, binary data")),
        param("root", "root can be written to", marks=conformance("Security Context, readOnlyRootFilesystem=false.")),
        param(
            "user",
            "user 1000 2002 1",
            marks=conformance(
                "Security Context, allowPrivilegeEscalation=false.", "Security Context, test RunAsGroup at pod level"
            ),
        ),
        param("root", "OF_MAP=value-1", marks=conformance("ConfigMap, from environment field")),
        param("root", "OF_KEY=value-1", marks=conformance("Secrets, pod environment field")),
        param("root", "map-data-1=value-1", marks=conformance("ConfigMap, from environment variables")),
        param("root", "key-data-1=value-1", marks=conformance("Secrets, pod environment from source")),
    ],
)
def test_pod_sees_the_expected_file_or_variable(outputs: dict[str, list[str]], who: str, line: str) -> None:
    assert line in outputs[who]


@pytest.mark.conformance(
    "ConfigMap Volume, multiple volume maps",
    "EmptyDir Wrapper Volume, Secret and ConfigMap volumes, no conflict",
    "Projected Volume, ConfigMap, multiple volume paths",
    "Projected Volume, Secrets, mapped, multiple paths",
    "Projected Volume, multiple projections",
    "Secrets Volume, mapping multiple volume paths",
)
def test_multiple_volumes_and_projections_do_not_conflict(
    outputs: dict[str, list[str]],
) -> None:
    for where in ("plain", "projected"):
        for kind in ("map", "key"):
            for place in ("whole/data-1", "items/path/to/data-2"):
                assert f"{where}-{kind}-{place} 644 value-1" in outputs["root"]
    files = ["data-1 644 value-1", "path/to/data-2 644 value-1", "name 400 root", "limits.cpu 644 1250"]
    assert {f"projected-all/{file}" for file in files} <= set(outputs["root"])


@pytest.mark.conformance("Kubelet, managed etc hosts")
def test_hosts_file_is_managed_unless_the_pod_mounts_its_own(outputs: dict[str, list[str]]) -> None:
    assert "hosts 1" in outputs["user"] and "hosts 0" in outputs["group"]


def variables(lines: list[str]) -> Mapping[str, str]:
    return dict(line.split("=", 1) for line in lines if "=" in line)


@pytest.mark.conformance(
    "ConfigMap, from environment field with various prefixes", "Secrets, pod environment from source (prefixes)"
)
def test_variable_names_may_start_with_digits_and_symbols(outputs: dict[str, list[str]]) -> None:
    names = {f"{prefix}{kind}-data-1" for prefix in PREFIXES for kind in ("map", "key")}
    assert names <= variables(outputs["root"]).keys()


@pytest.mark.conformance(
    "DownwardAPI, environment for CPU and memory limits and requests",
    "DownwardAPI, environment for Pod UID",
    "DownwardAPI, environment for host ip",
    "DownwardAPI, environment for hostIPs",
    "DownwardAPI, environment for name, namespace and ip",
)
def test_downward_api_variables_describe_the_pod_and_node(here: Space, outputs: dict[str, list[str]]) -> None:
    root_pod, environment = here.get("Pod", "root"), variables(outputs["root"])
    for part in ("metadata", "status"):
        for name in (name for name in environment if name.startswith(f"{part}.") and name != "status.hostIPs"):
            assert environment[name] == root_pod[part][name.partition(".")[2]]
    assert environment["status.hostIPs"] == ",".join(each["ip"] for each in root_pod["status"]["hostIPs"])
    assert [environment[of] for of in SIZED] == ["1250", "64", "250", "32"]


@pytest.mark.conformance(
    "DownwardAPI volume, CPU limit, default node allocatable",
    "DownwardAPI volume, memory limit, default node allocatable",
    "DownwardAPI, environment for default CPU and memory limits and requests",
    "Projected Volume, DownwardAPI, CPU limit, node allocatable",
    "Projected Volume, DownwardAPI, memory limit, node allocatable",
)
def test_missing_limits_default_to_node_allocatable(
    cluster: Cluster, here: Space, outputs: dict[str, list[str]]
) -> None:
    node = cluster.api.get(f"{NODES}/{here.get('Pod', 'user')['spec']['nodeName']}")["status"]["allocatable"]
    for of, unit in SIZES.items():
        most = -(-quantity.nanos(node[of]) // quantity.nanos(unit))
        assert variables(outputs["user"])[f"limits.{of}"] == str(most)
        for where in ("plain", "projected"):
            assert f"{where}-self/limits.{of} 644 {most}" in outputs["user"]


@pytest.mark.conformance(
    "ConfigMap Volume, create, update and delete",
    "ConfigMap Volume, update",
    "DownwardAPI volume, update annotations",
    "DownwardAPI volume, update label",
    "Projected Volume, ConfigMap, create, update and delete",
    "Projected Volume, ConfigMap, update",
    "Projected Volume, DownwardAPI, update annotation",
    "Projected Volume, DownwardAPI, update labels",
    "Projected Volume, Secrets, create, update delete",
    "Secrets Volume, create, update and delete",
)
def test_files_follow_object_creation_update_and_deletion(cluster: Cluster, here: Space) -> None:
    builders = {"ConfigMap": config_map, "Secret": secret}
    here.create(*(make(name, **{"data-1": "old"}) for make in builders.values() for name in ("changing", "going")))
    itself = [{"path": part, **field(f"metadata.{part}")} for part in ("labels", "annotations")]
    sources = {
        f"{where}-{kind}-{name}": volume(where, kind, name, optional=True)
        for where in ("plain", "projected")
        for kind in ("map", "key")
        for name in ("coming", "changing", "going")
    } | {f"{where}-self": downward_api(where, itself) for where in ("plain", "projected")}
    main = container(volumeMounts=[mount(name, f"/v/{name}") for name in sources])
    volumes = [{"name": name, **source} for name, source in sources.items()]
    here.create(pod("follows", main, volumes=volumes))
    runs(here, "follows")

    def read_files() -> dict[str, str]:
        script = "cd /v; for f in */data-1 */labels */annotations; do echo $f $(cat $f); done"
        lines = inside(cluster, here, "follows", script, check=False).splitlines()
        return dict(line.split(" ", 1) for line in lines if " " in line)

    before = read_files()
    assert sorted(name for name, text in before.items() if text == "old") == sorted(
        f"{name}/data-1" for name in sources if name.endswith(("changing", "going"))
    )
    for kind, make in builders.items():
        here.create(make("coming", **{"data-1": "new"}))
        here.patch(kind, "changing", make("changing", **{"data-1": "new"}))
        here.delete(kind, "going")
    here.patch("Pod", "follows", {"metadata": {"labels": {"new": "yes"}, "annotations": {"new": "yes"}}})
    wanted = {f"{name}/data-1": "new" for name in sources if name.endswith(("coming", "changing"))} | {
        f"{where}-self/{part}": text
        for where in ("plain", "projected")
        for part, text in (("labels", 'app="follows" new="yes"'), ("annotations", 'new="yes"'))
    }
    until("the files match the objects", read_files, holds=lambda contents: contents == wanted, seconds=60)
    until(  # stale links are removed after the contents have been swapped
        "the links to the deleted keys are removed",
        lambda: inside(cluster, here, "follows", "cd /v; find *-going -name data-1 2>&1; echo $?"),
        holds=lambda text: text == "0",
    )
    ended(here, "follows")


@pytest.mark.conformance("VolumeSubpathEnvExpansion, subpath ready from failed state")
def test_pod_with_an_invalid_sub_path_runs_once_it_is_fixed(cluster: Cluster, here: Space) -> None:
    where = {"name": "WHERE", "valueFrom": field("metadata.annotations['where']")}
    main = container(env=[where], volumeMounts=[mount("scratch", "/here", subPathExpr="$(WHERE)")])
    manifest = pod("mended", main, volumes=[{"name": "scratch", "emptyDir": {}}])
    manifest["metadata"]["annotations"] = {"where": "/absolute"}
    here.create(manifest)
    here.pod_when("mended", "reports the error", lambda pod: "CreateContainerConfigError" in str(pod["status"]))
    here.patch("Pod", "mended", {"metadata": {"annotations": {"where": "folder"}}})
    runs(here, "mended")
    ended(here, "mended")
