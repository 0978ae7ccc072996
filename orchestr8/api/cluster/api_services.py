"""APIService: an API group version and the server that provides it. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, change, empty
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

GROUP = "apiregistration.k8s.io"
AVAILABLE = "Available"
_GROUP_PRIORITY_MAX = 20_000
_VERSION_PRIORITY_MAX = 1_000


class APIServiceReference(ApiStruct, frozen=True, kw_only=True):
    """A ServiceReference identifies the Service in front of an extension API server."""

    name: Annotated[str | None, about("Name of the Service.")] = None
    namespace: Annotated[str | None, about("Namespace of the Service.")] = None
    port: Annotated[Int32 | None, about("Port of the Service. Defaults to 443.", zero_matters=True)] = None


class APIServiceSpec(ApiStruct, frozen=True, kw_only=True):
    """APIServiceSpec describes a group and version of the API and the server behind it."""

    ca_bundle: Annotated[bytes | None, about("PEM CA bundle used to verify the server's certificate.")] = None
    group: Annotated[str | None, about("Name of the API group.")] = None
    group_priority_minimum: Annotated[int, about("Priority of the group; clients prefer higher values.")] = always(0)
    insecure_skip_tls_verify: Annotated[bool | None, about("Skip verification of the server's certificate.")] = None
    service: Annotated[APIServiceReference | None, about("Service of the server; unset for built-in APIs.")] = None
    version: Annotated[str | None, about("Name of the API version.")] = None
    version_priority: Annotated[int, about("Priority of the version; clients prefer higher values.")] = always(0)


class APIServiceCondition(ApiStruct, frozen=True, kw_only=True):
    """APIServiceCondition describes one aspect of the state of an APIService."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition: Available.")] = always("")


class APIServiceStatus(ApiStruct, frozen=True, kw_only=True):
    """APIServiceStatus reports whether the API group version is available."""

    conditions: Annotated[
        tuple[APIServiceCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()


class APIService(Object, frozen=True, kw_only=True):
    """An APIService is a group and version of the API, served by the cluster or by a server behind a Service."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("APIService")
    spec: Annotated[APIServiceSpec, about("Desired state.")] = empty(APIServiceSpec)
    status: Annotated[APIServiceStatus, about("Observed state. Set by the system, not by users.")] = empty(
        APIServiceStatus
    )


def default_api_service(api_service: APIService) -> APIService:
    service = api_service.spec.service
    if service is None or service.port is not None:
        return api_service
    return change(api_service, spec=change(api_service.spec, service=change(service, port=443)))


def check_api_service(errors: FieldErrors, api_service: APIService) -> None:
    spec, name = api_service.spec, api_service.metadata.name
    group, version = spec.group or "", spec.version or ""
    if name != f"{version}.{group}":
        errors.invalid("metadata.name", name, f'must be `spec.version+"."+spec.group`: "{version}.{group}"')
    if not group and version != "v1":
        errors.required("spec.group", "only v1 may have an empty group and it better be legacy kube")
    if group and (problem := syntax.subdomain(group)):
        errors.invalid("spec.group", group, problem)
    if problem := syntax.label_1035(version):
        errors.invalid("spec.version", version, problem)
    for path, priority, most in (
        ("spec.groupPriorityMinimum", spec.group_priority_minimum, _GROUP_PRIORITY_MAX),
        ("spec.versionPriority", spec.version_priority, _VERSION_PRIORITY_MAX),
    ):
        if not 0 < priority <= most:
            errors.invalid(path, priority, f"must be positive and less than {most}")
    _check_server(errors, spec)


def _check_server(errors: FieldErrors, spec: APIServiceSpec) -> None:
    if spec.service is None:
        if spec.ca_bundle:
            errors.invalid("spec.caBundle", f"{len(spec.ca_bundle)} bytes", "local APIServices may not have a caBundle")
        if spec.insecure_skip_tls_verify:
            errors.invalid("spec.insecureSkipTLSVerify", True, "local APIServices may not have insecureSkipTLSVerify")
        return
    if not spec.service.namespace:
        errors.required("spec.service.namespace")
    if not spec.service.name:
        errors.required("spec.service.name")
    if spec.service.port is not None and (problem := syntax.port(spec.service.port)):
        errors.invalid("spec.service.port", spec.service.port, f"port is not valid: {problem}")
    if spec.insecure_skip_tls_verify and spec.ca_bundle:
        errors.invalid("spec.insecureSkipTLSVerify", True, "may not be true if caBundle is present")


def _api_service_row(api_service: APIService, now: dt.datetime) -> list[Cell]:
    service, condition = api_service.spec.service, find_condition(api_service, AVAILABLE)
    available = condition.status if condition is not None else "Unknown"
    if condition is not None and condition.status != "True" and condition.reason:
        available += f" ({condition.reason})"
    server = f"{service.namespace}/{service.name}" if service is not None else "Local"
    return [api_service.metadata.name, server, available, age(api_service.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=APIService,
        level=2,
        categories=("api-extensions",),
        namespaced=False,
        subresources=(STATUS,),
        defaults=default_api_service,
        name_syntax=syntax.path_segment,
        validate=check_api_service,
        columns=(
            NAME,
            Column("Service", "Service that provides the API, or Local."),
            Column("Available", "Whether the API is available."),
            AGE,
        ),
        row=_api_service_row,
    ),
)
