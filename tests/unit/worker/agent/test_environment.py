"""Tests of container environments and container specs."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.security_settings import SecuritySettings, container_defaults
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Service, ServicePort, ServiceSpec
from orchestr8.api.pods.pod import (
    ConfigMapEnvSource,
    ConfigMapKeySelector,
    Container,
    EnvFromSource,
    EnvVar,
    EnvVarSource,
    ObjectFieldSelector,
    Pod,
    PodSecurityContext,
    ResourceFieldSelector,
    ResourceRequirements,
    SecretEnvSource,
    SecretKeySelector,
    SecurityContext,
)
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.environment import ConfigMissing, environment, expand, expand_all, service_links
from orchestr8.worker.agent.pods.container_spec import container_spec
from orchestr8.worker.agent.pods.security_context import NodeSecurity
from orchestr8.worker.runtime.base import ContainerSpec
from orchestr8.worker.runtime.isolation import ResourceLimits
from tests.support.agent.world import container, pod

CONF = ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"a": "1", "b": "2"})
KEY = Secret(metadata=ObjectMeta(name="key", namespace="default"), data={"token": b"s3cret"})
KNOWN = Assignments(objects={("ConfigMap", "default", "conf"): CONF, ("Secret", "default", "key"): KEY})


def env(
    *variables: EnvVar,
    sources: tuple[EnvFromSource, ...] = (),
    services: tuple[Service, ...] = (),
    links: bool = True,
    **fields: object,
) -> dict[str, str]:
    wanted = container(env=variables, env_from=sources, **fields)  # type: ignore[arg-type]
    of = pod(containers=(wanted,), enable_service_links=links)
    return environment(
        of,
        wanted,
        KNOWN,
        pod_ips=("10.0.0.1", "fd00::1"),
        node_ips=("10.0.0.9",),
        allocatable={"cpu": "4"},
        links=service_links(of, services),
    )


def test_variable_expansion_is_bounded() -> None:
    """Without a limit, thirty short lines would expand to more text than any host can hold."""
    grown = [EnvVar(name=f"K{n}", value=f"$(K{n - 1})" * 4) for n in range(1, 30)]
    with pytest.raises(ConfigMissing, match="would exceed 131072 characters"):
        env(EnvVar(name="K0", value="lol"), *grown)
    with pytest.raises(ConfigMissing, match="the environment would exceed"):
        env(EnvVar(name="L", value="x" * 100_000), *(EnvVar(name=f"K{n}", value="$(L)") for n in range(30_000)))
    with pytest.raises(ConfigMissing, match="the command would exceed"):
        expand_all(("$(L)",) * 30_000, {"L": "x" * 100_000})
    assert env(EnvVar(name="L", value="x" * 1000), EnvVar(name="K", value="$(L)" * 100))["K"] == "x" * 100_000


def variable(name: str, **source: object) -> EnvVar:
    return EnvVar(name=name, value_from=EnvVarSource(**source))  # type: ignore[arg-type]


def test_values_config_maps_secrets_and_fields_become_variables() -> None:
    assert env(
        EnvVar(name="PLAIN", value="x"),
        variable("CONF", config_map_key_ref=ConfigMapKeySelector(name="conf", key="a")),
        variable("KEY", secret_key_ref=SecretKeySelector(name="key", key="token")),
        variable("IP", field_ref=ObjectFieldSelector(field_path="status.podIP")),
        variable("NODE", field_ref=ObjectFieldSelector(field_path="spec.nodeName")),
        variable("LABEL", field_ref=ObjectFieldSelector(field_path="metadata.labels['app']")),
    ) == {"PLAIN": "x", "CONF": "1", "KEY": "s3cret", "IP": "10.0.0.1", "NODE": "w1", "LABEL": ""}


def service(namespace: str, name: str, address: str, *ports: ServicePort) -> Service:
    return Service(
        metadata=ObjectMeta(name=name, namespace=namespace), spec=ServiceSpec(cluster_ip=address, ports=ports)
    )


SERVICES = (
    service("default", "kubernetes", "10.96.0.1", ServicePort(name="https", port=443)),
    service(
        "default",
        "my-db",
        "fd00:96::5",
        ServicePort(name="sql", port=5432),
        ServicePort(name="x-y", port=53, protocol="UDP"),
    ),
    service("default", "headless", "None", ServicePort(port=1)),
    service("other", "web", "10.96.0.7", ServicePort(port=80)),
)


@pytest.mark.conformance("Pods, service environment variables")
def test_service_link_variables_can_be_referenced_and_overridden() -> None:
    variables = env(
        EnvVar(name="URL", value="http://$(MY_DB_SERVICE_HOST)"),
        EnvVar(name="MY_DB_PORT", value="mine"),
        services=SERVICES,
    )
    assert {name: value for name, value in variables.items() if not name.startswith("KUBERNETES_")} == {
        "URL": "http://fd00:96::5",
        "MY_DB_PORT": "mine",
        "MY_DB_SERVICE_HOST": "fd00:96::5",
        "MY_DB_SERVICE_PORT": "5432",
        "MY_DB_SERVICE_PORT_SQL": "5432",
        "MY_DB_SERVICE_PORT_X_Y": "53",
        "MY_DB_PORT_5432_TCP": "tcp://[fd00:96::5]:5432",
        "MY_DB_PORT_5432_TCP_PROTO": "tcp",
        "MY_DB_PORT_5432_TCP_PORT": "5432",
        "MY_DB_PORT_5432_TCP_ADDR": "fd00:96::5",
        "MY_DB_PORT_53_UDP": "udp://[fd00:96::5]:53",
        "MY_DB_PORT_53_UDP_PROTO": "udp",
        "MY_DB_PORT_53_UDP_PORT": "53",
        "MY_DB_PORT_53_UDP_ADDR": "fd00:96::5",
    }


def test_kubernetes_service_variables_are_set_even_without_links() -> None:
    variables = env(services=SERVICES, links=False)
    assert (variables["KUBERNETES_SERVICE_HOST"], variables["KUBERNETES_SERVICE_PORT_HTTPS"]) == ("10.96.0.1", "443")
    assert all(name.startswith("KUBERNETES_") for name in variables)


def test_env_from_applies_prefix_and_env_takes_precedence() -> None:
    sources = (
        EnvFromSource(config_map_ref=ConfigMapEnvSource(name="conf"), prefix="C_"),
        EnvFromSource(secret_ref=SecretEnvSource(name="key")),
    )
    assert env(EnvVar(name="C_a", value="mine"), sources=sources) == {"C_a": "mine", "C_b": "2", "token": "s3cret"}


def test_resource_fields_use_the_divisor_and_default_to_allocatable() -> None:
    resources = ResourceRequirements(limits={"memory": "64Mi"}, requests={"cpu": "250m"})
    variables = env(
        variable("MEM", resource_field_ref=ResourceFieldSelector(resource="limits.memory", divisor="1Mi")),
        variable("REQ", resource_field_ref=ResourceFieldSelector(resource="requests.cpu", divisor="1m")),
        variable("CPU", resource_field_ref=ResourceFieldSelector(resource="limits.cpu")),
        resources=resources,
    )
    assert variables == {"MEM": "64", "REQ": "250", "CPU": "4"}


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ({"config_map_key_ref": ConfigMapKeySelector(name="none", key="a")}, 'configmap "none" not found'),
        (
            {"config_map_key_ref": ConfigMapKeySelector(name="conf", key="z")},
            "couldn't find key z in ConfigMap default/conf",
        ),
        ({"secret_key_ref": SecretKeySelector(name="none", key="a")}, 'secret "none" not found'),
        ({"field_ref": ObjectFieldSelector(field_path="spec.tolerations")}, "not a supported field"),
    ],
)
def test_error_names_the_missing_source(source: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigMissing, match=message):
        env(variable("X", **source))


def test_missing_optional_source_is_skipped() -> None:
    optional = ConfigMapKeySelector(name="none", key="a", optional=True)
    sources = (EnvFromSource(secret_ref=SecretEnvSource(name="none", optional=True)),)
    assert env(variable("X", config_map_key_ref=optional), sources=sources) == {}


@pytest.mark.parametrize(
    ("text", "expected"),
    [("$(A) $(B)", "1 $(B)"), ("$$(A)", "$(A)"), ("$A", "$A"), ("$$", "$"), ("$(A", "$(A"), ("x$(A)y$(A)", "x1y1")],
)
def test_references_are_expanded(text: str, expected: str) -> None:
    assert expand(text, {"A": "1"}) == expected


@given(st.text(alphabet="$()AB x"))
def test_expansion_without_variables_only_unescapes_dollars(text: str) -> None:
    assert expand(text, {}) == text.replace("$$", "$")


def test_variables_see_only_those_defined_before() -> None:
    variables = env(EnvVar(name="B", value="$(A)"), EnvVar(name="A", value="1"), EnvVar(name="C", value="$(A)"))
    assert variables == {"B": "$(A)", "A": "1", "C": "1"}


# -- specs ----------------------------------------------------------------------------------------------------


def spec(
    wanted: Container, within: Pod | None = None, image_user: str = "", nodes: NodeSettings | None = None
) -> ContainerSpec:
    return container_spec(
        within or pod(containers=(wanted,)),
        wanted,
        attempt=0,
        image="i",
        environment={"A": "1"},
        mounts=(),
        image_user=image_user,
        node_security=NodeSecurity(
            seccomp_dir="/profiles", defaults=container_defaults(SecuritySettings(), nodes or NodeSettings())
        ),
        node_memory_bytes=8 << 30,
        nodes=nodes or NodeSettings(),
    )


def test_pid_and_log_limits_follow_the_settings() -> None:
    assert (spec(container()).pids_limit, spec(container()).log_file_bytes) == (-1, 10 * 1024 * 1024)
    container_spec = spec(container(), nodes=NodeSettings(pod_pids_limit=64, container_log_max_size="1Mi"))
    assert (container_spec.pids_limit, container_spec.log_file_bytes) == (64, 1024 * 1024)


def test_node_critical_pod_is_oom_killed_last() -> None:
    assert spec(container()).oom_score_adj == 1000
    assert spec(container(), pod(priority=2_000_001_000)).oom_score_adj == -997


def test_requests_become_cpu_shares_and_limits_become_caps() -> None:
    resources = ResourceRequirements(requests={"cpu": "500m", "memory": "4Gi"}, limits={"cpu": "1", "memory": "4Gi"})
    container_spec = spec(container(resources=resources))
    assert container_spec.limits == ResourceLimits(cpu_shares=512, cpu_millis=1000, memory_bytes=4 << 30)
    assert container_spec.oom_score_adj == 500
    assert spec(container()).oom_score_adj == 1000 and spec(container()).limits.cpu_shares == 2


@pytest.mark.conformance(
    "Environment variables, command argument expansion", "Environment variables, command expansion"
)
def test_variables_are_expanded_in_commands() -> None:
    assert spec(Container(name="c", command=("echo", "$(A)"), args=("$(B)",))).command == ("echo", "1")


@pytest.mark.parametrize(
    ("user", "image_user", "allowed"),
    [(0, "1000", False), (None, "", False), (None, "web", False), (None, "1000:1000", True), (7, "", True)],
)
def test_run_as_non_root_is_enforced(user: int | None, image_user: str, allowed: bool) -> None:
    wanted = container(security_context=SecurityContext(run_as_user=user))
    within = pod(containers=(wanted,), security_context=PodSecurityContext(run_as_non_root=True))
    if allowed:
        assert spec(wanted, within, image_user).security.user == ("7" if user else "")
    else:
        with pytest.raises(ConfigMissing, match="runAsNonRoot"):
            spec(wanted, within, image_user)
