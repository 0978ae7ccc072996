"""Apply a namespace's LimitRanges: add default requests and limits to pods, and reject violations. Pure.

The same rules apply to objects created by users (apiserver/admission/) and by controllers
(master/policy/pod_admission.py).

Source: Kubernetes, "Limit Ranges".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from fractions import Fraction

import msgspec

from orchestr8.api.cluster.limit_range import CLAIM, CONTAINER, POD, LimitRange, LimitRangeItem
from orchestr8.api.machinery import quantity
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.container_validation import check_resources
from orchestr8.api.pods.pod import Container, Pod, ResourceRequirements
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.store.view import View

_NO_RESOURCES = ResourceRequirements()


def with_defaults(pod: Pod, view: View) -> Pod:
    """Add the requests and limits that containers omit. The first LimitRange by name takes precedence."""
    items = _items(view, pod.metadata.namespace, CONTAINER)
    limits = {name: text for item in reversed(items) for name, text in item.default.items()}
    requests = {name: text for item in reversed(items) for name, text in item.default_request.items()}
    if not limits and not requests:
        return pod

    def with_defaults(container: Container) -> Container:
        resources = container.resources or _NO_RESOURCES
        merged = msgspec.structs.replace(
            resources, limits=limits | resources.limits, requests=requests | resources.requests
        )
        return msgspec.structs.replace(container, resources=merged)

    spec = msgspec.structs.replace(
        pod.spec,
        containers=tuple(map(with_defaults, pod.spec.containers)),
        init_containers=tuple(map(with_defaults, pod.spec.init_containers)),
    )
    pod = msgspec.structs.replace(pod, spec=spec)
    return msgspec.structs.replace(pod, status=msgspec.structs.replace(pod.status, qos_class=qos_class(pod)))


def problem(obj: Pod | PersistentVolumeClaim, view: View) -> str:
    """Describe all LimitRange violations of a claim or a defaulted pod, or return "" if there are none."""
    if not view.stored_list(LimitRange.__name__, obj.metadata.namespace):
        return ""
    problems = list(
        dict.fromkeys(
            _claim_problems(obj, view) if isinstance(obj, PersistentVolumeClaim) else _pod_problems(obj, view)
        )
    )
    return problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]" if problems else ""


def _items(view: View, namespace: str, type_: str) -> list[LimitRangeItem]:
    return [item for each in view.list(LimitRange, namespace) for item in each.spec.limits if item.type == type_]


def _claim_problems(claim: PersistentVolumeClaim, view: View) -> Iterator[str]:
    requests = pod_resources.in_nanos(claim.spec.resources.requests) if claim.spec.resources is not None else {}
    for item in _items(view, claim.metadata.namespace, CLAIM):
        yield from _below_minimum(item, requests, {})
        yield from _above_maximum(item, "request", requests)


def _pod_problems(pod: Pod, view: View) -> Iterator[str]:
    errors = FieldErrors()  # a default limit may be lower than the container's request
    containers = pod.spec.init_and_main_containers
    for container in containers:
        check_resources(errors, container.resources or _NO_RESOURCES, f"{container.name}.resources")
    yield from (f"{cause.field}: {cause.message}" for cause in errors.causes)
    if errors.causes:
        return
    for item in _items(view, pod.metadata.namespace, CONTAINER):
        for container in containers:
            resources = container.resources or _NO_RESOURCES
            yield from _item_problems(
                item, pod_resources.in_nanos(resources.requests), pod_resources.in_nanos(resources.limits)
            )
    for item in _items(view, pod.metadata.namespace, POD):
        yield from _item_problems(item, pod_resources.requests(pod.spec), pod_resources.limits(pod.spec))


def _item_problems(item: LimitRangeItem, requests: Mapping[str, int], limits: Mapping[str, int]) -> Iterator[str]:
    yield from _below_minimum(item, requests, limits)
    yield from _above_maximum(item, "limit", limits)
    for name, maximum in item.max_limit_request_ratio.items():
        prefix = f"{name} max limit to request ratio per {item.type} is {maximum}, but"
        request, limit = requests.get(name), limits.get(name)
        if not request:
            yield f"{prefix} no request is specified or request is 0"
        elif not limit:
            yield f"{prefix} no limit is specified or limit is 0"
        elif Fraction(limit, request) > quantity.parse(maximum):
            yield f"{prefix} provided ratio is {limit / request:.6f}"


def _below_minimum(item: LimitRangeItem, requests: Mapping[str, int], limits: Mapping[str, int]) -> Iterator[str]:
    for name, minimum in item.min.items():
        prefix = f"minimum {name} usage per {item.type} is {minimum}"
        if name not in requests:
            yield f"{prefix}.  No request is specified"
        elif requests[name] < quantity.nanos(minimum):
            yield f"{prefix}, but request is {quantity.format_nanos(name, requests[name])}"
        elif name in limits and limits[name] < quantity.nanos(minimum):
            yield f"{prefix}, but limit is {quantity.format_nanos(name, limits[name])}"


def _above_maximum(item: LimitRangeItem, which: str, amounts: Mapping[str, int]) -> Iterator[str]:
    for name, maximum in item.max.items():
        prefix = f"maximum {name} usage per {item.type} is {maximum}"
        if name not in amounts:
            yield f"{prefix}.  No {which} is specified"
        elif amounts[name] > quantity.nanos(maximum):
            yield f"{prefix}, but {which} is {quantity.format_nanos(name, amounts[name])}"
