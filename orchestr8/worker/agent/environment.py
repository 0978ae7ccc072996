"""Makes the environment of a container, and resolves references to fields, resources, ConfigMaps and Secrets. Pure.

Later entries win over earlier ones, ``env`` over ``envFrom``, and both over the variables that describe Services.
``$(NAME)`` stands for a variable defined before and ``$$`` for a dollar sign; an unknown name is left as it is.

Services of the pod's namespace are described unless the pod does not want them (enableServiceLinks), and always the
masters' API: client libraries find it by KUBERNETES_SERVICE_HOST. They are as they were when the container was made.
Sources: Kubernetes, EnvVar reference; its Service page, "Environment variables".
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fractions import Fraction
from math import ceil
from typing import Protocol

from orchestr8.api import quantity
from orchestr8.api.config import ConfigMap, Secret
from orchestr8.api.network.service import Service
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
# Linux gives no process a longer text, or more of them together. Variables that name each other grow without bound.
_TEXT_CHARS = 128 * KIB
_ALL_CHARS = 6 * MIB
_SUBSCRIPT = re.compile(r"metadata\.(labels|annotations)\['([^']+)'\]")
_API_SERVICE = ("default", "kubernetes")


class ConfigMissing(Orchestr8Error):
    """Raised when a ConfigMap, Secret or key that the pod refers to is not there, or holds no valid configuration;
    shown as CreateContainerConfigError."""

    code = "ConfigMissing"


class Lookup(Protocol):
    """Finds the objects that a pod may refer to; None: not there (yet)."""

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
    """Return the variables of a container by their names. ``allocatable``: what pods may have of the node, for limits
    that are not set. ``links``: the variables that describe Services. Raises ConfigMissing."""
    variables = dict(links)
    for source in container.env_from:
        variables |= {f"{source.prefix or ''}{key}": value for key, value in _all_of(pod, source, lookup).items()}
    chars = 0
    for variable in container.env:
        value = _value(pod, container, variable, lookup, pod_ips, node_ips, allocatable)
        if value is not None:
            variables[variable.name] = expand(value, variables) if variable.value_from is None else value
            chars += len(variables[variable.name])
            _check(chars, _ALL_CHARS, "its variables")
    return variables


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace ``$(NAME)`` where NAME is known, and ``$$`` by ``$``. Raises ConfigMissing for a text that grows too
    long."""
    if "$(" in text:
        _check(_chars(text, variables), _TEXT_CHARS, f"{text[:40]!r}")

    def replaced(match: re.Match[str]) -> str:
        return "$" if match[1] is None else variables.get(match[1], match[0])

    return _REFERENCE.sub(replaced, text)


def expand_all(texts: Sequence[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """Expand each word of a command."""
    _check(sum(_chars(text, variables) for text in texts), _ALL_CHARS, "its command")
    return tuple(expand(text, variables) for text in texts)


def _chars(text: str, variables: Mapping[str, str]) -> int:
    """Return how long a text becomes at most when it is expanded."""
    return len(text) + sum(len(variables.get(name, "")) for name in _REFERENCE.findall(text))


def _check(chars: int, bound: int, what: str) -> None:
    if chars > bound:
        raise ConfigMissing(f"with its variables in place {what} would have more than {bound} characters")


def pod_field(pod: Pod, selector: ObjectFieldSelector, *, pod_ips: tuple[str, ...], node_ips: tuple[str, ...]) -> str:
    """Return a field of the pod by one of the paths that Kubernetes allows. Raises ConfigMissing for another."""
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
        raise ConfigMissing(f"fieldRef {path!r} is not a field that a container can be given")
    return (meta.labels if match[1] == "labels" else meta.annotations).get(match[2], "")


def resource_field(
    pod: Pod, container: Container, selector: ResourceFieldSelector, allocatable: Mapping[str, str]
) -> str:
    """Return ``limits.cpu`` and the like in units of the divisor, rounded up; an absent limit is the pod's, or else
    what the node can give."""
    if selector.container_name and selector.container_name != container.name:
        everyone = pod.spec.init_and_main_containers
        named = next((other for other in everyone if other.name == selector.container_name), None)
        if named is None:
            raise ConfigMissing(f"resourceFieldRef names container {selector.container_name!r}, which the pod lacks")
        container = named
    group, _, name = selector.resource.partition(".")
    resources = container.resources
    amounts = {"limits": resources.limits, "requests": resources.requests}.get(group, {}) if resources else {}
    text = amounts.get(name) or (resources.limits.get(name) if resources and group == "requests" else None)
    if text is None:
        whole = pod.spec.resources.limits if pod.spec.resources is not None else {}
        text = {**allocatable, **whole}.get(name, "0") if group == "limits" else "0"
    divisor = quantity.parse(selector.divisor or "1") or Fraction(1)
    return str(ceil(quantity.parse(text) / divisor))


def _all_of(pod: Pod, source: object, lookup: Lookup) -> Mapping[str, str]:
    namespace = pod.metadata.namespace
    reference = getattr(source, "config_map_ref", None)
    if reference is not None:
        config_map = lookup.config_map(namespace, reference.name or "")
        if config_map is not None:
            return config_map.data
        return _absent(f'configmap "{reference.name}" not found', reference.optional)
    reference = getattr(source, "secret_ref", None)
    if reference is None:
        return {}
    secret = lookup.secret(namespace, reference.name or "")
    if secret is not None:
        return {key: value.decode(errors="replace") for key, value in secret.data.items()}
    return _absent(f'secret "{reference.name}" not found', reference.optional)


def _absent(message: str, optional: bool | None) -> Mapping[str, str]:
    if not optional:
        raise ConfigMissing(message)
    return {}


def _value(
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
        return _one(data, "ConfigMap", namespace, reference, config_map is None)
    if source.secret_key_ref is not None:
        key = source.secret_key_ref
        secret = lookup.secret(namespace, key.name or "")
        raw = None if secret is None else secret.data.get(key.key)
        text = None if raw is None else raw.decode(errors="replace")
        return _one(text, "Secret", namespace, key, secret is None)
    raise ConfigMissing(f"env {variable.name!r}: this kind of valueFrom is not supported")


def _one(
    value: str | None, kind: str, namespace: str, source: ConfigMapKeySelector | SecretKeySelector, missing: bool
) -> str | None:
    if value is not None or source.optional:
        return value
    if missing:
        raise ConfigMissing(f'{kind.lower()} "{source.name}" not found')
    raise ConfigMissing(f"couldn't find key {source.key} in {kind} {namespace}/{source.name}")


def service_links(pod: Pod, services: Iterable[Service]) -> dict[str, str]:
    """Return the variables that describe Services. Of two with one name the pod's own namespace wins. Headless and
    ExternalName Services have no address to describe."""
    namespace, has_links = pod.metadata.namespace, pod.spec.enable_service_links is not False
    variables: dict[str, str] = {}
    for service in sorted(services, key=lambda each: (each.metadata.namespace == namespace, each.metadata.name)):
        is_masters = (service.metadata.namespace, service.metadata.name) == _API_SERVICE
        if is_masters or (has_links and service.metadata.namespace == namespace):
            variables |= _variables(service)
    return variables


def _variables(service: Service) -> Iterator[tuple[str, str]]:
    address, ports = service.spec.cluster_ip or "None", service.spec.ports
    if address == "None" or not ports:
        return
    name = _upper(service.metadata.name)
    yield f"{name}_SERVICE_HOST", address
    yield f"{name}_SERVICE_PORT", str(ports[0].port)
    yield from ((f"{name}_SERVICE_PORT_{_upper(port.name)}", str(port.port)) for port in ports if port.name)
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


def _upper(name: str) -> str:
    return name.upper().replace("-", "_")
