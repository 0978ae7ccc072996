"""Tests of warnings about pod specs. The expected messages are those of kube-apiserver."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.pod_warnings import field_warnings

SECOND = "spec.containers[0].ports[1]"
FIRST = "spec.containers[0].ports[0]"


def warnings_for(spec: dict[str, Any], **main: Any) -> list[str]:
    body = {**spec, "containers": [{"name": "main", "image": "i", **main}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": body}
    return list(field_warnings(apply_defaults(codec.from_builtins("Pod", pod))))


@pytest.mark.parametrize(
    ("ports", "warnings"),
    [
        ([{"containerPort": 80}, {"containerPort": 81}], []),
        ([{"containerPort": 80}, {"containerPort": 80, "protocol": "UDP"}], []),
        ([{"containerPort": 80}] * 2, [f"{SECOND}: duplicate port definition with {FIRST}"]),
        (
            [{"containerPort": 80}, {"containerPort": 80, "hostPort": 1}],
            [f"{SECOND}: overlapping port definition with {FIRST}"],
        ),
        (
            [{"containerPort": 80, "hostPort": 1}, {"containerPort": 80}],
            [f"{SECOND}: overlapping port definition with {FIRST}"],
        ),
        ([{"containerPort": 80, "hostPort": 1}, {"containerPort": 80, "hostPort": 2}], []),
        (
            [{"containerPort": 80, "hostPort": 1}, {"containerPort": 80, "hostPort": 1, "hostIP": "10.0.0.1"}],
            [f"{SECOND}: dangerously ambiguous port definition with {FIRST}"],
        ),
    ],
)
def test_ports(ports: list[dict[str, Any]], warnings: list[str]) -> None:
    assert warnings_for({}, ports=ports) == warnings


@pytest.mark.parametrize(
    ("second", "warns"), [("b", True), ("$(MODE)", True), ("$(MODE)b", False), ("$(OTHER)b", True)]
)
def test_shadowed_env_variable_warns(second: str, warns: bool) -> None:
    actual = warnings_for({}, env=[{"name": "MODE", "value": "a"}, {"name": "MODE", "value": second}])
    text = 'spec.containers[0].env[1]: hides previous definition of "MODE", which may be dropped when using apply'
    assert actual == ([text] if warns else [])


@pytest.mark.parametrize(
    ("spec", "warning"),
    [
        (
            {"nodeSelector": {"beta.kubernetes.io/os": "linux"}},
            'spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead',
        ),
        ({"imagePullSecrets": [{"name": ""}]}, 'spec.imagePullSecrets[0].name: invalid empty name ""'),
        (
            {"imagePullSecrets": [{"name": "a"}, {"name": "a"}]},
            'spec.imagePullSecrets[1].name: duplicate name "a"',
        ),
        (
            {"hostAliases": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.1"}]},
            'spec.hostAliases[1].ip: duplicate ip "10.0.0.1"',
        ),
        (
            {
                "topologySpreadConstraints": [
                    {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
                ]
            },
            "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
        ),
    ],
)
def test_other_pod_spec_warnings(spec: dict[str, Any], warning: str) -> None:
    assert warnings_for(spec) == [warning]


def test_template_warnings_use_the_template_path() -> None:
    secrets = {"containers": [{"name": "main", "image": "i"}], "imagePullSecrets": [{"name": ""}]}
    job = {"template": {"spec": secrets}}
    for kind, spec, path in (
        ("Deployment", {"template": {"spec": secrets}}, "spec.template"),
        ("CronJob", {"jobTemplate": {"spec": job}}, "spec.jobTemplate.spec.template"),
    ):
        version = "apps/v1" if kind == "Deployment" else "batch/v1"
        obj = codec.from_builtins(kind, {"apiVersion": version, "kind": kind, "metadata": {"name": "x"}, "spec": spec})
        assert list(field_warnings(obj)) == [f'{path}.spec.imagePullSecrets[0].name: invalid empty name ""']
