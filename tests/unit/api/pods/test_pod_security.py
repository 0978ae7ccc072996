"""Tests of the Pod Security Standards: which pods each level allows."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.pods import pod_security
from orchestr8.api.pods.pod import Pod, PodSpec

RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}


def spec(own: dict[str, Any] | None = None, **fields: Any) -> PodSpec:
    """Return a pod spec that every level allows, with the container's fields overridden by ``own``."""
    container = {"name": "main", "securityContext": RESTRICTED, **(own or {})}
    read: Pod = codec.from_builtins("Pod", {"spec": {"containers": [container], **fields}})
    return read.spec


def context(**fields: Any) -> dict[str, Any]:
    return {"securityContext": {**RESTRICTED, **fields}}


def highest(wanted: PodSpec) -> str:
    """Return the strictest level that allows the pod."""
    return next(level for level in reversed(pod_security.LEVELS) if not pod_security.violations(wanted, level))


@pytest.mark.parametrize(
    "wanted",
    [
        spec(hostNetwork=True),
        spec(hostPID=True),
        spec(hostIPC=True),
        spec(context(privileged=True)),
        spec(context(capabilities={"add": ["NET_RAW"], "drop": ["ALL"]})),
        spec(context(capabilities={"add": ["CAP_SYS_ADMIN"], "drop": ["ALL"]})),
        spec(volumes=[{"name": "v", "hostPath": {"path": "/"}}]),
        spec({"ports": [{"containerPort": 80, "hostPort": 80}]}),
        spec({"livenessProbe": {"httpGet": {"port": 80, "host": "169.254.169.254"}}}),
        spec({"lifecycle": {"preStop": {"tcpSocket": {"port": 80, "host": "10.0.0.1"}}}}),
        spec(context(appArmorProfile={"type": "Unconfined"})),
        spec(context(seccompProfile={"type": "Unconfined"})),
        spec(securityContext={"seccompProfile": {"type": "Unconfined"}}),
        spec(context(procMount="Unmasked")),
        spec(securityContext={"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}),
        spec(initContainers=[{"name": "i", "securityContext": {"privileged": True}}]),
        spec(ephemeralContainers=[{"name": "e", "securityContext": {"privileged": True}}]),
    ],
)
def test_only_privileged_allows_host_access(wanted: PodSpec) -> None:
    assert highest(wanted) == "privileged"


@pytest.mark.parametrize(
    "wanted",
    [
        spec(context(allowPrivilegeEscalation=None)),
        spec(context(allowPrivilegeEscalation=True)),
        spec(context(capabilities={"drop": ["CHOWN"]})),
        spec(context(capabilities={"add": ["CHOWN"], "drop": ["ALL"]})),
        spec(context(runAsNonRoot=None)),
        spec(context(runAsNonRoot=False), securityContext={"runAsNonRoot": True}),
        spec(context(runAsUser=0)),
        spec(context(seccompProfile=None)),
        spec(volumes=[{"name": "v", "nfs": {"server": "s", "path": "/"}}]),
    ],
)
def test_baseline_allows_ordinary_pods_that_restricted_rejects(wanted: PodSpec) -> None:
    assert highest(wanted) == "baseline"


@pytest.mark.parametrize(
    "wanted",
    [
        spec(),
        spec(context(runAsNonRoot=None, seccompProfile=None), securityContext=RESTRICTED),
        spec(context(capabilities={"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]})),
        spec(volumes=[{"name": name, name: {}} for name in ("configMap", "secret", "emptyDir")]),
        spec({"ports": [{"containerPort": 80}], "livenessProbe": {"httpGet": {"port": 80}}}),
    ],
)
def test_restricted_allows_hardened_pods(wanted: PodSpec) -> None:
    assert highest(wanted) == "restricted"


def test_violation_message_names_the_containers() -> None:
    text = pod_security.describe_violations(spec(context(privileged=True), hostPID=True), "baseline")
    assert text == (
        'violates PodSecurity "baseline:latest": host namespaces (hostPID=true), '
        'privileged (container "main" must not set securityContext.privileged=true)'
    )


def test_missing_label_means_privileged_and_a_typo_means_restricted() -> None:
    assert pod_security.level_of({}, "enforce") == "privileged"
    assert pod_security.level_of({"pod-security.kubernetes.io/enforce": "baseline"}, "enforce") == "baseline"
    assert pod_security.level_of({"pod-security.kubernetes.io/enforce": "basline"}, "enforce") == "restricted"
