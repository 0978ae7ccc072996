"""Ingress and IngressClass. Source: the Kubernetes API reference, "Ingress" and "IngressClass"."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Any, ClassVar

from orchestr8.api.cluster.ingress_settings import check_host
from orchestr8.api.fields import ApiStruct, Int32, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age, first_few
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

GROUP = "networking.k8s.io"
REGEX_CHARS_MAX = 16_384  # per Ingress or route
DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class"  # annotation of an IngressClass
OLD_CLASS = "kubernetes.io/ingress.class"  # Ingress annotation that predates IngressClass


class ServiceBackendPort(ApiStruct, frozen=True, kw_only=True):
    """A ServiceBackendPort is a port of a Service, by name or number."""

    ATOMIC: ClassVar[bool] = True

    name: Annotated[str | None, about("Name of the Service's port.")] = None
    number: Annotated[Int32 | None, about("Number of the Service's port.")] = None


class IngressServiceBackend(ApiStruct, frozen=True, kw_only=True):
    """An IngressServiceBackend identifies a Service in the same namespace and one of its ports."""

    name: Annotated[str, about("Name of the Service.")] = always("")
    port: Annotated[ServiceBackendPort | None, about("Port of the Service.")] = None


class IngressBackend(ApiStruct, frozen=True, kw_only=True):
    """An IngressBackend is the destination of requests: a Service, or a controller-specific resource."""

    resource: Annotated[
        dict[str, Any] | None, about("An object of another kind. Not supported by orchestr8's ingress.")
    ] = None
    service: Annotated[IngressServiceBackend | None, about("A Service in the same namespace.")] = None


class HTTPIngressPath(ApiStruct, frozen=True, kw_only=True):
    """An HTTPIngressPath sends the requests for one path to a backend."""

    backend: Annotated[IngressBackend, about("Backend that receives the requests.")] = empty(IngressBackend)
    path: Annotated[str | None, about("Request path, starting with a slash.")] = None
    path_type: Annotated[
        str | None,
        about(
            "Exact, Prefix (matched by path segment) or ImplementationSpecific (treated as Prefix).", zero_matters=True
        ),
    ] = None


class HTTPIngressRuleValue(ApiStruct, frozen=True, kw_only=True):
    """HTTPIngressRuleValue lists the paths of a host and their backends."""

    paths: Annotated[tuple[HTTPIngressPath, ...], about("Paths and their backends.")] = ()


class IngressRule(ApiStruct, frozen=True, kw_only=True):
    """An IngressRule describes how the requests for one host are routed."""

    host: Annotated[
        str | None, about("Host to match, such as a.example.com or *.example.com. Unset matches all hosts.")
    ] = None
    http: Annotated[HTTPIngressRuleValue | None, about("Paths of the host and their backends.")] = None


class IngressTLS(ApiStruct, frozen=True, kw_only=True):
    """IngressTLS names hosts that are served over HTTPS and the Secret with their certificate."""

    hosts: Annotated[tuple[str, ...], about("Hosts that the certificate covers.")] = ()
    secret_name: Annotated[
        str | None, about("Secret of type kubernetes.io/tls. If ACME is configured, it is created automatically.")
    ] = None


class IngressSpec(ApiStruct, frozen=True, kw_only=True):
    """IngressSpec describes how external requests are routed to Services."""

    default_backend: Annotated[IngressBackend | None, about("The backend for requests that no rule matches.")] = None
    ingress_class_name: Annotated[
        str | None, about("Name of the IngressClass. Unset selects the default class.", zero_matters=True)
    ] = None
    rules: Annotated[tuple[IngressRule, ...], about("Routing rules, each for one host.")] = ()
    tls: Annotated[
        tuple[IngressTLS, ...], about("Certificates for HTTPS, selected by the client's server name (SNI).")
    ] = ()


class IngressPortStatus(ApiStruct, frozen=True, kw_only=True):
    """IngressPortStatus describes the state of one port of an Ingress."""

    error: Annotated[str | None, about("Error that occurred on this port.")] = None
    port: Annotated[Int32, about("Port number.")] = always(0)
    protocol: Annotated[str, about("TCP, UDP or SCTP.")] = always("")


class IngressLoadBalancerIngress(ApiStruct, frozen=True, kw_only=True):
    """An IngressLoadBalancerIngress is an address at which an Ingress is served."""

    hostname: Annotated[str | None, about("Host name.")] = None
    ip: Annotated[str | None, about("IP address.")] = None
    ports: Annotated[tuple[IngressPortStatus, ...], about("Status of each port.")] = ()


class IngressLoadBalancerStatus(ApiStruct, frozen=True, kw_only=True):
    """IngressLoadBalancerStatus lists the addresses at which an Ingress is served."""

    ingress: Annotated[tuple[IngressLoadBalancerIngress, ...], about("Addresses at which the Ingress is served.")] = ()


class IngressStatus(ApiStruct, frozen=True, kw_only=True):
    """IngressStatus describes the observed state of an Ingress."""

    load_balancer: Annotated[IngressLoadBalancerStatus, about("Addresses at which the Ingress can be reached.")] = (
        empty(IngressLoadBalancerStatus)
    )


class Ingress(Object, frozen=True, kw_only=True):
    """An Ingress routes HTTP and HTTPS requests from outside to Services, by host and path."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("Ingress")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[IngressSpec, about("Desired state.")] = empty(IngressSpec)
    status: Annotated[IngressStatus, about("Observed state. Set by the system, not by users.")] = empty(IngressStatus)


class IngressClassParametersReference(ApiStruct, frozen=True, kw_only=True):
    """An IngressClassParametersReference names an object with settings for the controller."""

    api_group: Annotated[str | None, about("API group of the object.", zero_matters=True)] = None
    kind: Annotated[str, about("Kind of the object.")] = always("")
    name: Annotated[str, about("Name of the object.")] = always("")
    namespace: Annotated[str | None, about("Namespace of the object.", zero_matters=True)] = None
    scope: Annotated[str | None, about("Cluster or Namespace.", zero_matters=True)] = None


class IngressClassSpec(ApiStruct, frozen=True, kw_only=True):
    """IngressClassSpec names the controller that serves the Ingresses of a class."""

    controller: Annotated[str | None, about("Name of the controller, such as orchestr8.io/ingress. Immutable.")] = None
    parameters: Annotated[IngressClassParametersReference | None, about("The controller's settings.")] = None


class IngressClass(Object, frozen=True, kw_only=True):
    """An IngressClass groups the Ingresses that one controller serves."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("IngressClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[IngressClassSpec, about("Desired state.")] = empty(IngressClassSpec)


PATH_TYPES = ("Exact", "Prefix", "ImplementationSpecific")
_PATH_BYTES = 1024


def check_ingress(errors: FieldErrors, ingress: Ingress) -> None:
    spec = ingress.spec
    if not spec.rules and spec.default_backend is None:
        errors.invalid("spec", "<nil>", "either `defaultBackend` or `rules` must be specified")
    if spec.ingress_class_name is not None and (problem := syntax.subdomain(spec.ingress_class_name)):
        errors.invalid("spec.ingressClassName", spec.ingress_class_name, problem)
    if spec.default_backend is not None:
        _check_backend(errors, spec.default_backend, "spec.defaultBackend")
    for index, rule in enumerate(spec.rules):
        item_path = f"spec.rules[{index}]"
        if rule.host:
            check_host(errors, rule.host, f"{item_path}.host")
        if rule.http is None:
            continue
        if not rule.http.paths:
            errors.required(f"{item_path}.http.paths")
        for position, path in enumerate(rule.http.paths):
            at = f"{item_path}.http.paths[{position}]"
            errors.one_of(f"{at}.pathType", path.path_type, PATH_TYPES, optional=False)
            if path.path_type in ("Exact", "Prefix") or path.path:
                _check_path(errors, path.path or "", path.path_type or "", f"{at}.path")
            _check_backend(errors, path.backend, f"{at}.backend")
    for index, tls in enumerate(spec.tls):
        for position, host in enumerate(tls.hosts):
            if syntax.subdomain(host):  # unlike a rule's host, it may be an IPv4 address
                check_host(errors, host, f"spec.tls[{index}].hosts[{position}]")
        if tls.secret_name and (problem := syntax.subdomain(tls.secret_name)):
            errors.invalid(f"spec.tls[{index}].secretName", tls.secret_name, problem)


def default_ingress_class(each: IngressClass) -> IngressClass:
    parameters = each.spec.parameters
    return (
        each
        if parameters is None
        else change(each, spec=change(each.spec, parameters=fill(parameters, scope="Cluster")))
    )


def check_ingress_class(errors: FieldErrors, each: IngressClass) -> None:
    controller = each.spec.controller or ""
    if not controller:
        errors.required("spec.controller")
    elif len(controller) > 250 or "/" not in controller or syntax.subdomain(controller.partition("/")[0]):
        errors.invalid("spec.controller", controller, "must be a domain and a path, such as example.com/ingress")


def check_ingress_class_update(errors: FieldErrors, old: IngressClass, new: IngressClass) -> None:
    if old.spec.controller != new.spec.controller:
        errors.invalid("spec.controller", new.spec.controller, "field is immutable")


def _check_path(errors: FieldErrors, path: str, kind: str, where: str) -> None:
    if not path.startswith("/"):
        errors.invalid(where, path, "must be an absolute path")
    elif len(path) > _PATH_BYTES:
        errors.too_long(where, _PATH_BYTES)
    elif kind != "ImplementationSpecific":
        for forbidden in ("//", "/./", "/../", "%2f", "%2F"):
            if forbidden in path:
                errors.invalid(where, path, f"must not contain '{forbidden}'")
        for forbidden in ("/..", "/."):
            if path.endswith(forbidden):
                errors.invalid(where, path, f"cannot end with '{forbidden}'")


def _check_backend(errors: FieldErrors, backend: IngressBackend, path: str) -> None:
    if backend.resource is not None:
        if backend.service is not None:
            errors.invalid(path, "<nil>", "cannot set both resource and service backends")
        return
    if backend.service is None:
        errors.required(path, "a service or resource backend is required")
        return
    if not backend.service.name:
        errors.required(f"{path}.service.name")
    elif problem := syntax.label_1035(backend.service.name):
        errors.invalid(f"{path}.service.name", backend.service.name, problem)
    port = backend.service.port
    if port is None or (not port.name and not port.number):
        errors.required(f"{path}.service.port", "port name or number is required")
    elif port.name and port.number:
        errors.invalid(f"{path}.service.port", port.name, "cannot set both port name & port number")
    elif port.name and (problem := syntax.port_name(port.name)):
        errors.invalid(f"{path}.service.port.name", port.name, problem)
    elif port.number and not 0 < port.number < 65536:
        errors.invalid(f"{path}.service.port.number", port.number, "must be between 1 and 65535, inclusive")


def _ingress_row(ingress: Ingress, now: dt.datetime) -> list[Cell]:
    spec, balancer = ingress.spec, ingress.status.load_balancer
    addresses = [address.ip or address.hostname or "" for address in (balancer.ingress if balancer is not None else ())]
    return [
        ingress.metadata.name,
        spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS) or NONE,
        first_few([rule.host for rule in ingress.spec.rules if rule.host], "*"),
        ",".join(addresses),
        "80, 443" if spec.tls else "80",
        age(ingress.metadata.creation_timestamp, now),
    ]


def _ingress_class_row(each: IngressClass, now: dt.datetime) -> list[Cell]:
    parameters = each.spec.parameters
    shown = NONE
    if parameters is not None:
        group = f".{parameters.api_group}" if parameters.api_group else ""
        shown = f"{parameters.kind}{group}/{parameters.name}"
    return [each.metadata.name, each.spec.controller or "", shown, age(each.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Ingress,
        short_names=("ing",),
        subresources=(STATUS,),
        generation=True,
        validate=check_ingress,
        columns=(
            NAME,
            Column("Class", "IngressClass that serves the Ingress."),
            Column("Hosts", "Hosts of the rules; * for any."),
            Column("Address", "Addresses at which the Ingress is served."),
            Column("Ports", "Ports on which the Ingress is served."),
            AGE,
        ),
        row=_ingress_row,
    ),
    Kind(
        cls=IngressClass,
        defaults=default_ingress_class,
        namespaced=False,
        generation=True,
        validate=check_ingress_class,
        validate_update=check_ingress_class_update,
        columns=(
            NAME,
            Column("Controller", "Controller that serves Ingresses of this class."),
            Column("Parameters", "The controller's settings."),
            AGE,
        ),
        row=_ingress_class_row,
    ),
)
