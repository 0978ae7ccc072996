"""A namespace for one test or test module, with helpers to create objects and wait for their state.

    space.create(pod("web"), service("web")); space.pod_when("web", "runs", is_live); space.backends("web")

Teardown deletes the namespace and waits until it is gone, which also tests namespace deletion.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from orchestr8.api.kinds import by_name
from tests.cluster.api import NODES, Api, Refused, is_live, until

Object = dict[str, Any]
_NAMESPACES = "/api/v1/namespaces"


class Space:
    """A client for the objects in the namespace ``name``."""

    def __init__(self, api: Api, name: str) -> None:
        self.api = api
        self.name = name

    # -- objects ------------------------------------------------------------------------------------

    def path(self, kind: str, name: str = "", subresource: str = "") -> str:
        """Return the path of a kind's list in this namespace, or of one object in it."""
        kind_info = by_name(kind)
        root = f"/apis/{kind_info.group}/{kind_info.version}" if kind_info.group else f"/api/{kind_info.version}"
        parts = [root, "namespaces", self.name, kind_info.plural, name, subresource]
        return "/".join(part for part in parts if part)

    def create(self, *objects: Object) -> None:
        for obj in objects:
            self.api.request("POST", self.path(obj["kind"]), obj)

    def create_with_retry(self, obj: Object) -> None:
        """Create ``obj``, retrying until a master acknowledges it."""

        def attempt() -> bool:
            try:
                self.create(obj)
            except Refused as error:
                if error.code != 409:  # 409: an earlier attempt succeeded, but its response was lost
                    raise
            return True

        until(f"{obj['metadata']['name']} is acknowledged", attempt, holds=bool, seconds=60)

    def get(self, kind: str, name: str) -> Object:
        return self.api.get(self.path(kind, name))

    def objects(self, kind: str) -> list[Object]:
        return self.api.items(self.path(kind))

    def pods(self, app: str) -> list[Object]:
        return self.api.items(f"{self.path('Pod')}?labelSelector=app%3D{app}")

    def patch(self, kind: str, name: str, change: Object) -> Object:
        return self.api.request("PATCH", self.path(kind, name), change, media_type="application/merge-patch+json")

    def delete(self, kind: str, name: str, **options: Any) -> None:
        self.api.request("DELETE", self.path(kind, name), {"kind": "DeleteOptions", "apiVersion": "v1", **options})

    # -- waits --------------------------------------------------------------------------------------

    def when(
        self, kind: str, name: str, what: str, holds: Callable[[Object], object], *, seconds: float = 60
    ) -> Object:
        """Wait until the object satisfies ``holds``, and return it. ``what`` completes "KIND NAME ..." in errors."""
        return until(f"{kind} {name} {what}", lambda: self.get(kind, name), holds=holds, seconds=seconds)

    def pod_when(self, name: str, what: str, holds: Callable[[Object], object], *, seconds: float = 60) -> Object:
        return self.when("Pod", name, what, holds, seconds=seconds)

    def live_pods(self, app: str, count: int, *, seconds: float = 60) -> list[Object]:
        """Wait until exactly ``count`` pods have this app label and all are live, and return them."""
        return until(
            f"{count} live pods of {app} and no others",
            lambda: self.pods(app),
            holds=lambda pods: len(pods) == count == sum(map(is_live, pods)),
            seconds=seconds,
        )

    def backends(self, service: str) -> set[str]:
        """Return the addresses of the Service's ready endpoints."""
        return {
            address
            for part in self.objects("EndpointSlice")
            if part["metadata"]["labels"].get("kubernetes.io/service-name") == service
            for endpoint in part.get("endpoints") or ()
            if endpoint.get("conditions", {}).get("ready")
            for address in endpoint["addresses"]
        }

    def backends_when(self, service: str, wanted: set[str], *, seconds: float = 60) -> None:
        until(
            f"the backends of {service} are {sorted(wanted)}",
            lambda: self.backends(service),
            holds=lambda backends: backends == wanted,
            seconds=seconds,
        )

    def address(self, service: str) -> str:
        cluster_ip: str = self.get("Service", service)["spec"]["clusterIP"]
        return cluster_ip

    def events(self, name: str) -> set[str]:
        """Return the reasons of the events about the named object."""
        return {event["reason"] for event in self.objects("Event") if event["involvedObject"]["name"] == name}


@contextmanager
def space(api: Api, name: str) -> Iterator[Space]:
    api.request("POST", _NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    yield Space(api, name)
    api.request("DELETE", f"{_NAMESPACES}/{name}")
    until(f"namespace {name} is gone", lambda: _exists(api, name), holds=lambda exists: not exists, seconds=90)


def wait_schedulable(api: Api) -> None:
    """Wait until no node is tainted for its conditions. Such a taint is removed only after the node is Ready."""
    until(
        "no node is tainted for its conditions",
        lambda: [taint["key"] for node in api.items(NODES) for taint in node.get("spec", {}).get("taints", ())],
        holds=lambda keys: not any(key.startswith("node.kubernetes.io/") for key in keys),
        seconds=60,
    )


def _exists(api: Api, name: str) -> bool:
    try:
        api.get(f"{_NAMESPACES}/{name}")
    except Refused as error:
        if error.code == 404:
            return False
        raise
    return True
