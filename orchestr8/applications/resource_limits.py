"""The memory and CPU limits of an application's containers. Pure.

A limit reserves nothing. Kubernetes would default the request to the limit, and a rolling update would then wait for a
host with room for two releases at their peak.
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.api.machinery import quantity
from orchestr8.applications.objects import Document, annotations_of, main_container, set_annotation

_SHARED = "orchestr8.io/shared-limits"  # on a pod template: the resources whose limits its followers get too


def limits_of(container: Document) -> dict[str, str]:
    return dict(container.get("resources", {}).get("limits", {}))


def set_limit(container: Document, resource: str, amount: str) -> None:
    """Set a limit, or remove it if ``amount`` is empty. The user's own request stays if it fits."""
    resources = container.pop("resources", {})
    limits, requests = resources.pop("limits", {}), resources.pop("requests", {})
    request = requests.get(resource, "0")
    if amount:
        limits[resource] = quantity.canonical(amount)
        requests[resource] = min(request, limits[resource], key=quantity.parse)
    else:
        limits.pop(resource, None)
        if not quantity.parse(request):
            requests.pop(resource, None)
    if resources := resources | {name: each for name, each in (("limits", limits), ("requests", requests)) if each}:
        container["resources"] = resources


def update_limits(deployment: Document, given: Mapping[str, str | None]) -> None:
    """Change the limits of the main container and of its followers. None keeps a limit."""
    template, container = deployment["spec"]["template"], main_container(deployment)
    if changed := {resource: amount for resource, amount in given.items() if amount is not None}:
        for resource, amount in changed.items():
            set_limit(container, resource, amount)
        shared = {*shared_limits(deployment), *changed} & limits_of(container).keys()
        set_annotation(template, _SHARED, " ".join(sorted(shared)))


def shared_limits(deployment: Document) -> dict[str, str]:
    """Return the limits that followers get. A limit that was only ever set on the Deployment is not among them."""
    shared = annotations_of(deployment["spec"]["template"]).get(_SHARED, "").split()
    return {resource: each for resource, each in limits_of(main_container(deployment)).items() if resource in shared}
