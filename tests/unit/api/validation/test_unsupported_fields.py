"""Tests that a known but unsupported field causes a warning or an error, and is never silently ignored."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.machinery.shape import Shape, fields_of
from orchestr8.api.pods.pod import Container, PodSpec, Volume
from orchestr8.api.validation.unsupported_fields import UNSUPPORTED_POD_FIELDS, find_unsupported

CONTAINER = {"name": "c", "image": "i:1"}


def judged(kind: str, spec: dict[str, Any]) -> tuple[list[str], list[str]]:
    """Return the paths that cause a warning and the paths that cause an error."""
    warnings, refusals = find_unsupported(apply_defaults(codec.from_builtins(kind, {"spec": spec})))
    return [text.partition(" ")[0] for text in warnings], [cause.field for cause in refusals]


def pod(**spec: Any) -> dict[str, Any]:
    return {"containers": [CONTAINER], **spec}


def container(**fields: Any) -> dict[str, Any]:
    return {"containers": [{**CONTAINER, **fields}]}


C = "spec.containers[0]"


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        (pod(os={"name": "windows"}), "spec.os.name"),
        (pod(volumes=[{"name": "v", "fc": {"lun": 1}}]), "spec.volumes[0].fc"),
        (pod(volumes=[{"name": "v", "emptyDir": {"medium": "HugePages"}}]), "spec.volumes[0].emptyDir.medium"),
    ],
)
def test_fields_that_are_unsafe_to_ignore_are_rejected(spec: dict[str, Any], path: str) -> None:
    assert judged("Pod", spec) == ([], [path])


def test_fields_without_effect_cause_a_warning() -> None:
    assert judged("Pod", pod(schedulerName="mine")) == ([], [])
    assert judged("Pod", pod(schedulingGroup={"podGroupName": "a"})) == (["spec.schedulingGroup"], [])
    label = {"seLinuxOptions": {"type": "spc_t"}}
    assert judged("Pod", pod(securityContext=label)) == (["spec.securityContext.seLinuxOptions"], [])
    assert judged("Pod", container(securityContext=label)) == ([f"{C}.securityContext.seLinuxOptions"], [])


@pytest.mark.parametrize(
    "spec",
    [
        pod(),
        pod(initContainers=[{"name": "s", "restartPolicy": "Always"}], activeDeadlineSeconds=5),
        pod(hostPID=True, hostIPC=True, hostNetwork=True, subdomain="s", setHostnameAsFQDN=True, hostnameOverride="h"),
        pod(shareProcessNamespace=True, securityContext={"runAsNonRoot": True, "supplementalGroups": [7]}),
        container(securityContext={"procMount": "Unmasked"}, lifecycle={"stopSignal": "SIGINT"}),
        pod(hostPID=False, hostUsers=False, os={"name": "linux"}, dnsPolicy="Default", hostname="h"),
        pod(topologySpreadConstraints=[{"maxSkew": 1}], affinity={"podAntiAffinity": {"required": [{}]}}),
        pod(securityContext={"runAsNonRoot": True, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}}),
        container(
            securityContext={"readOnlyRootFilesystem": True, "privileged": False, "capabilities": {"drop": ["ALL"]}}
        ),
        pod(
            volumes=[
                {"name": "a", "emptyDir": {}},
                {"name": "b", "hostPath": {"path": "/x"}},
                {"name": "c", "configMap": {"name": "c"}},
                {"name": "d", "secret": {"secretName": "s"}},
            ]
        ),
    ],
)
def test_supported_fields_cause_no_warning(spec: dict[str, Any]) -> None:
    assert judged("Pod", spec) == ([], [])


def test_template_findings_have_the_full_path_and_a_reason() -> None:
    template = {"spec": pod(schedulingGroup={"podGroupName": "a"}, os={"name": "windows"})}
    warnings, refusals = find_unsupported(codec.from_builtins("Deployment", {"spec": {"template": template}}))
    assert warnings == (
        "spec.template.spec.schedulingGroup has no effect on orchestr8: pods are scheduled individually",
    )
    assert [cause.field for cause in refusals] == ["spec.template.spec.os.name"]
    assert refusals[0].reason == "FieldValueForbidden"


def test_host_port_on_ipv6_loopback_warns() -> None:
    ports = [{"containerPort": 80, "hostPort": 80, "hostIP": ip} for ip in ("127.0.0.1", "10.0.0.1", "::1")]
    named = [f"{C}.ports[2].hostIP"]
    assert judged("Pod", container(ports=ports)) == (named, [])


def test_a_service_may_have_every_protocol() -> None:
    assert judged("Service", {"ports": [{"port": 80, "protocol": "SCTP"}]}) == ([], [])


def test_every_rule_names_a_field_that_exists() -> None:
    for rule in UNSUPPORTED_POD_FIELDS:
        shape = Shape(form="object", cls=PodSpec)
        for step in rule.path.replace("[]", ".[]").split("."):
            if step == "[]":
                assert shape.item is not None, rule.path
                shape = shape.item
            else:
                assert shape.cls is not None, rule.path
                shape = fields_of(shape.cls)[step].shape


@pytest.mark.parametrize(
    ("kind", "spec", "path"),
    [
        (
            "PersistentVolumeClaim",
            {"dataSourceRef": {"kind": "A", "name": "s", "namespace": "n"}},
            "spec.dataSourceRef.namespace",
        ),
        ("PersistentVolume", {"volumeMode": "Block"}, "spec.volumeMode"),
        ("PersistentVolume", {"persistentVolumeReclaimPolicy": "Recycle"}, "spec.persistentVolumeReclaimPolicy"),
        ("PersistentVolume", {"fc": {"lun": 1}}, "spec.fc"),
    ],
)
def test_unsupported_storage_is_rejected(kind: str, spec: dict[str, Any], path: str) -> None:
    assert judged(kind, spec) == ([], [path])


def test_every_source_of_a_volume_is_mounted_or_refused() -> None:
    refused = {
        rule.path.removeprefix("volumes[].") for rule in UNSUPPORTED_POD_FIELDS if rule.path.startswith("volumes[].")
    }
    mounted = {"name", "emptyDir", "hostPath", "configMap", "secret", "downwardAPI", "projected", "nfs"}
    mounted |= {"persistentVolumeClaim", "ephemeral", "image", "csi"}
    assert set(fields_of(Volume)) <= refused | mounted


# Supported fields. A field that is in neither these sets nor UNSUPPORTED_POD_FIELDS would be silently ignored.
RUN_POD = {
    "activeDeadlineSeconds",
    "containers",
    "initContainers",
    "volumes",
    "affinity",
    "dnsConfig",
    "dnsPolicy",
    "enableServiceLinks",
    "hostAliases",
    "hostIPC",
    "hostNetwork",
    "hostPID",
    "hostUsers",
    "hostnameOverride",
    "setHostnameAsFQDN",
    "shareProcessNamespace",
    "subdomain",
    "imagePullSecrets",
    "hostname",
    "nodeName",
    "nodeSelector",
    "os",
    "overhead",
    "preemptionPolicy",
    "priority",
    "priorityClassName",
    "readinessGates",
    "topologySpreadConstraints",
    "resourceClaims",
    "resources",
    "restartPolicy",
    "runtimeClassName",
    "schedulerName",
    "schedulingGates",
    "securityContext",
    "serviceAccount",
    "serviceAccountName",
    "automountServiceAccountToken",
    "terminationGracePeriodSeconds",
    "tolerations",
}
RUN_CONTAINER = {
    "name",
    "args",
    "command",
    "env",
    "envFrom",
    "image",
    "imagePullPolicy",
    "lifecycle",
    "livenessProbe",
    "ports",
    "readinessProbe",
    "resizePolicy",
    "resources",
    "securityContext",
    "startupProbe",
    "stdin",
    "stdinOnce",
    "terminationMessagePath",
    "terminationMessagePolicy",
    "tty",
    "volumeDevices",
    "volumeMounts",
    "workingDir",
}


@pytest.mark.parametrize(
    ("cls", "prefix", "run"), [(PodSpec, "", RUN_POD), (Container, "containers[].", RUN_CONTAINER)]
)
def test_every_field_is_supported_or_listed_as_unsupported(cls: Any, prefix: str, run: set[str]) -> None:
    listed = {
        rule.path.removeprefix(prefix).split(".")[0].split("[")[0]
        for rule in UNSUPPORTED_POD_FIELDS
        if rule.path.startswith(prefix)
    }
    assert set(fields_of(cls)) == run | (listed & set(fields_of(cls)))
