"""Builds a container's environment and resolves references to fields, resources, ConfigMaps and Secrets. Pure.

Later entries override earlier ones, ``env`` overrides ``envFrom``, and both override the Service variables. ``$(NAME)``
expands to a previously defined variable and ``$$`` to a dollar sign; an unknown name is left as is.

Service variables cover the pod's namespace, unless enableServiceLinks is false, and always the API Service, which
client libraries find through KUBERNETES_SERVICE_HOST. They reflect the Services at the time the container is created.
Sources: Kubernetes, EnvVar reference; Service page, "Environment variables".
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fractions import Fraction
from math import ceil
from typing import Protocol

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.machinery import quantity
from orchestr8.api.network.service import Service
from orchestr8.api.pods.docker_options import HIDDEN_WORD
from orchestr8.api.pods.pod import (
    ConfigMapKeySelector,
    Container,
    EnvVar,
    ObjectFieldSelector,
    Pod,
    ResourceFieldSelector,
    SecretKeySelector,
)
from orchestr8.errors import Orchestr8Error
from orchestr8.limits import KIB, MIB

_REFERENCE = re.compile(r"\$(?:\$|\(([^()$]*)\))")
# Linux's limits for one string and for all strings together. Nested references could otherwise grow without bound.
_MAX_STRING_CHARS = 128 * KIB
_MAX_TOTAL_CHARS = 6 * MIB
_SUBSCRIPT = re.compile(r"metadata\.(labels|annotations)\['([^']+)'\]")
_API_SERVICE = ("default", "kubernetes")


class ConfigMissing(Orchestr8Error):
    """Raised when a referenced ConfigMap, Secret or key is missing or invalid. Shown as CreateContainerConfigError."""

    code = "ConfigMissing"


class Lookup(Protocol):
    """Looks up the objects that a pod may reference. Methods return None if the object does not exist (yet)."""

    def config_map(self, namespace: str, name: str) -> ConfigMap | None: ...
    def secret(self, namespace: str, name: str) -> Secret | None: ...


def environment(
    pod: Pod,
    container: Container,
    lookup: Lookup,
    *,
    pod_ips: tuple[str, ...],
    node_ips: tuple[str, ...],
    allocatable: Mapping[str, str],
    links: Mapping[str, str],
) -> dict[str, str]:
    """Return a container's environment variables by name. Raises ConfigMissing.

    ``allocatable`` is the node's allocatable resources, which stand in for unset limits. ``links`` holds the Service
    variables.
    """
    variables = dict(links)
    for source in container.env_from:
        variables |= {
            f"{source.prefix or ''}{key}": value for key, value in _env_from_values(pod, source, lookup).items()
        }
    chars = 0
    for variable in container.env:
        value = _resolve_value(pod, container, variable, lookup, pod_ips, node_ips, allocatable)
        if value is not None:
            variables[variable.name] = expand(value, variables) if variable.value_from is None else value
            chars += len(variables[variable.name])
            _check_length(chars, _MAX_TOTAL_CHARS, "the environment")
    return variables


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Expand each known ``$(NAME)`` and replace ``$$`` with ``$``. Raises ConfigMissing if the result is too long."""
    if "$(" in text:
        _check_length(_expanded_length(text, variables), _MAX_STRING_CHARS, f"{text[:40]!r}")

    def replaced(match: re.Match[str]) -> str:
        return "$" if match[1] is None else variables.get(match[1], match[0])

    return _REFERENCE.sub(replaced, text)


def expand_all(texts: Sequence[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """Expand each argument of a command."""
    _check_length(sum(_expanded_length(text, variables) for text in texts), _MAX_TOTAL_CHARS, "the command")
    return tuple(expand(text, variables) for text in texts)


def with_hidden_words(command: Sequence[str], pod: Pod, container: Container, lookup: Lookup) -> tuple[str, ...]:
    """Return the command of a probe or hook with the words that a Secret holds. Raises ConfigMissing."""
    hidden = {f"$({each.name})": each for each in container.env if each.name.startswith(HIDDEN_WORD)}
    return tuple(
        _resolve_value(pod, container, hidden[word], lookup, (), (), {}) or "" if word in hidden else word
        for word in command
    )


def _expanded_length(text: str, variables: Mapping[str, str]) -> int:
    """Return an upper bound on the length of a text after expansion."""
    return len(text) + sum(len(variables.get(name, "")) for name in _REFERENCE.findall(text))


def _check_length(chars: int, bound: int, what: str) -> None:
    if chars > bound:
        raise ConfigMissing(f"{what} would exceed {bound} characters after variable expansion")


def pod_field(pod: Pod, selector: ObjectFieldSelector, *, pod_ips: tuple[str, ...], node_ips: tuple[str, ...]) -> str:
    """Return the pod field at a downward API path. Raises ConfigMissing for an unsupported path."""
    path, meta = selector.field_path, pod.metadata
    plain = {
        "metadata.name": meta.name,
        "metadata.namespace": meta.namespace,
        "metadata.uid": meta.uid,
        "spec.nodeName": pod.spec.node_name or "",
        "spec.serviceAccountName": pod.spec.service_account_name or "default",
        "status.hostIP": node_ips[0] if node_ips else "",
        "status.hostIPs": ",".join(node_ips),
        "status.podIP": pod_ips[0] if pod_ips else "",
        "status.podIPs": ",".join(pod_ips),
    }
    if path in plain:
        return plain[path]
    match = _SUBSCRIPT.fullmatch(path)
    if match is None:
        raise ConfigMissing(f"fieldRef {path!r} is not a supported field")
    return (meta.labels if match[1] == "labels" else meta.annotations).get(match[2], "")


def resource_field(
    pod: Pod, container: Container, selector: ResourceFieldSelector, allocatable: Mapping[str, str]
) -> str:
    """Return a resource such as ``limits.cpu`` in units of the divisor, rounded up.

    An unset limit defaults to the pod-level limit, then to the node's allocatable amount.
    """
    if selector.container_name and selector.container_name != container.name:
        containers = pod.spec.init_and_main_containers
        named = next((other for other in containers if other.name == selector.container_name), None)
        if named is None:
            raise ConfigMissing(
                f"resourceFieldRef refers to container {selector.container_name!r}, which is not in the pod"
            )
        container = named
    group, _, name = selector.resource.partition(".")
    resources = container.resources
    amounts = {"limits": resources.limits, "requests": resources.requests}.get(group, {}) if resources else {}
    text = amounts.get(name) or (resources.limits.get(name) if resources and group == "requests" else None)
    if text is None:
        pod_limits = pod.spec.resources.limits if pod.spec.resources is not None else {}
        text = {**allocatable, **pod_limits}.get(name, "0") if group == "limits" else "0"
    divisor = quantity.parse(selector.divisor or "1") or Fraction(1)
    return str(ceil(quantity.parse(text) / divisor))


def _env_from_values(pod: Pod, source: object, lookup: Lookup) -> Mapping[str, str]:
    namespace = pod.metadata.namespace
    reference = getattr(source, "config_map_ref", None)
    if reference is not None:
        config_map = lookup.config_map(namespace, reference.name or "")
        if config_map is not None:
            return config_map.data
        return _empty_if_optional(f'configmap "{reference.name}" not found', reference.optional)
    reference = getattr(source, "secret_ref", None)
    if reference is None:
        return {}
    secret = lookup.secret(namespace, reference.name or "")
    if secret is not None:
        return {key: value.decode(errors="replace") for key, value in secret.data.items()}
    return _empty_if_optional(f'secret "{reference.name}" not found', reference.optional)


def _empty_if_optional(message: str, optional: bool | None) -> Mapping[str, str]:
    if not optional:
        raise ConfigMissing(message)
    return {}


def _resolve_value(
    pod: Pod,
    container: Container,
    variable: EnvVar,
    lookup: Lookup,
    pod_ips: tuple[str, ...],
    node_ips: tuple[str, ...],
    allocatable: Mapping[str, str],
) -> str | None:
    source, namespace = variable.value_from, pod.metadata.namespace
    if source is None:
        return variable.value or ""
    if source.field_ref is not None:
        return pod_field(pod, source.field_ref, pod_ips=pod_ips, node_ips=node_ips)
    if source.resource_field_ref is not None:
        return resource_field(pod, container, source.resource_field_ref, allocatable)
    if source.config_map_key_ref is not None:
        reference = source.config_map_key_ref
        config_map = lookup.config_map(namespace, reference.name or "")
        data = None if config_map is None else config_map.data.get(reference.key)
        return _require_key(data, "ConfigMap", namespace, reference, config_map is None)
    if source.secret_key_ref is not None:
        key = source.secret_key_ref
        secret = lookup.secret(namespace, key.name or "")
        raw = None if secret is None else secret.data.get(key.key)
        text = None if raw is None else raw.decode(errors="replace")
        return _require_key(text, "Secret", namespace, key, secret is None)
    raise ConfigMissing(f"env {variable.name!r}: this kind of valueFrom is not supported")


def _require_key(
    value: str | None, kind: str, namespace: str, source: ConfigMapKeySelector | SecretKeySelector, missing: bool
) -> str | None:
    if value is not None or source.optional:
        return value
    if missing:
        raise ConfigMissing(f'{kind.lower()} "{source.name}" not found')
    raise ConfigMissing(f"couldn't find key {source.key} in {kind} {namespace}/{source.name}")


def service_links(pod: Pod, services: Iterable[Service]) -> dict[str, str]:
    """Return the Service environment variables.

    If two Services have the same name, the one in the pod's namespace wins. Headless and ExternalName Services are
    skipped because they have no cluster IP.
    """
    namespace, has_links = pod.metadata.namespace, pod.spec.enable_service_links is not False
    variables: dict[str, str] = {}
    for service in sorted(services, key=lambda each: (each.metadata.namespace == namespace, each.metadata.name)):
        is_api_service = (service.metadata.namespace, service.metadata.name) == _API_SERVICE
        if is_api_service or (has_links and service.metadata.namespace == namespace):
            variables |= _service_variables(service)
    return variables


def _service_variables(service: Service) -> Iterator[tuple[str, str]]:
    address, ports = service.spec.cluster_ip or "None", service.spec.ports
    if address == "None" or not ports:
        return
    name = _env_name(service.metadata.name)
    yield f"{name}_SERVICE_HOST", address
    yield f"{name}_SERVICE_PORT", str(ports[0].port)
    yield from ((f"{name}_SERVICE_PORT_{_env_name(port.name)}", str(port.port)) for port in ports if port.name)
    host = f"[{address}]" if ":" in address else address
    for port in ports:
        protocol = port.protocol or "TCP"
        url, link = f"{protocol.lower()}://{host}:{port.port}", f"{name}_PORT_{port.port}_{protocol}"
        if port is ports[0]:
            yield f"{name}_PORT", url
        yield link, url
        yield f"{link}_PROTO", protocol.lower()
        yield f"{link}_PORT", str(port.port)
        yield f"{link}_ADDR", address


def _env_name(name: str) -> str:
    return name.upper().replace("-", "_")
