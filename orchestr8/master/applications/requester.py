"""The API of one namespace with a user's permissions, for a release and for its preview."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.meta import K
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import Document, SpecEdit
from orchestr8.applications.plan import WORKLOAD_KINDS, Removal, object_key
from orchestr8.applications.procfile import PROCESSES_MAX
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import BadRequest
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.applications.typed import as_type
from orchestr8.store.view import View

WRITE_ATTEMPTS = 10
_API_VERSIONS = {
    **dict.fromkeys(("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"), "apps/v1"),
    **dict.fromkeys(("LoadedImage", "ClusterSettings"), "orchestr8.io/v1"),
    **dict.fromkeys(("CronJob", "Job"), "batch/v1"),
    **dict.fromkeys(("Ingress", "NetworkPolicy"), "networking.k8s.io/v1"),
    "HorizontalPodAutoscaler": "autoscaling/v2",
}


class RequesterApi:
    """Every write is an API request, so it is authorized, admitted, charged and audited."""

    def __init__(self, deps: ApiDeps, identity: Identity, namespace: str, owner_uid: str = "") -> None:
        self.deps, self.identity, self.namespace = deps, identity, namespace
        self.client = ObjectClient.acting_as(deps, identity, owner_uid=owner_uid)
        self.warnings: dict[str, None] = {}

    @property
    def view(self) -> View:
        return self.deps.store.view()

    @property
    def has_namespace(self) -> bool:
        return self.view.get(Namespace, "", self.namespace) is not None

    def warn(self, *warnings: str) -> None:
        self.warnings |= dict.fromkeys(warnings)

    def may(self, attributes: Attributes) -> bool:
        return authorization.is_allowed(self.identity, attributes, self.view)

    def target(self, kind: str, name: str = "") -> ResourceTarget:
        return self.client.target(_API_VERSIONS.get(kind, "v1"), kind, self.namespace, name)

    async def find(self, kind: str, name: str) -> Document | None:
        return await self.client.find(self.target(kind, name))

    async def get(self, cls: type[K], name: str) -> K | None:
        found = await self.find(cls.__name__, name)
        return None if found is None else as_type(cls, found)

    async def find_each(self, names: Mapping[str, str]) -> dict[str, Document]:
        """Return the objects that exist. The argument and the result are keyed by kind."""
        return {kind: found for kind, name in names.items() if (found := await self.find(kind, name)) is not None}

    async def list_objects(self, kind: str, **query: str) -> list[Document]:
        target = self.target(kind)
        items = (await self.client.request("GET", target, **query))["items"]
        return [{"apiVersion": target.kind.api_version, "kind": kind, **each} for each in items]

    async def write(self, document: Document, *, dry_run: bool = False) -> Document:
        """Create the object, or replace it if it has a resourceVersion."""
        exists, query = "resourceVersion" in document["metadata"], {"dryRun": "All" if dry_run else ""}
        target = self.target(document["kind"], document["metadata"]["name"] if exists else "")
        written = await self.client.request("PUT" if exists else "POST", target, document, **query)
        if not dry_run:
            self.warn(*self.client.warnings)
        return written

    async def validate(self, document: Document) -> Document:
        """Return the object with its defaults. Its status may change meanwhile, so the version is not checked."""
        if "resourceVersion" not in (metadata := document["metadata"]):
            return await self.write(document, dry_run=True)
        latest = document | {"metadata": {key: value for key, value in metadata.items() if key != "resourceVersion"}}
        return await self.client.request("PUT", self.target(*object_key(document)), latest, dryRun="All")

    async def delete(self, removal: Removal, *, dry_run: bool = False) -> bool:
        """Return False if the object is already gone. A workload stays until its pods are."""
        stored = self.view.stored(removal.kind, self.namespace, removal.name)
        if stored is None or stored.obj.metadata.uid != removal.uid:
            return False
        options = {
            "propagationPolicy": "Foreground" if removal.kind in WORKLOAD_KINDS else "Background",
            "preconditions": {"uid": removal.uid},
            "dryRun": ["All"] if dry_run else [],
        }
        try:
            await self.client.request("DELETE", self.target(removal.kind, removal.name), options)
        except RequestRejected as error:
            if error.status != 404:
                raise
        return True

    async def change(self, kind: str, name: str, change: Callable[[Document], Document]) -> None:
        """Change an object if it exists, and start again after a concurrent change."""
        for remaining in reversed(range(WRITE_ATTEMPTS)):
            try:
                if (live := await self.find(kind, name)) is not None and (changed := change(live)) != live:
                    await self.write(changed)
                return
            except RequestRejected as error:
                if error.status != 409 or not remaining:
                    raise

    async def edit(self, cls: type[K], name: str, change: Callable[[K], K]) -> None:
        """Like ``change``, for a typed object."""
        await self.change(cls.__name__, name, lambda live: codec.to_builtins(change(as_type(cls, live))))


def authorized_request(call: Call, request: ReleaseRequest, namespace: str) -> ReleaseRequest:
    """Return the request for the namespace of the path. Raises Forbidden unless the caller may deploy there."""
    name = object_name(request.project.name) if request.project and request.project.name else request.application.name
    if not call.may(Attributes("update", "apps", "deployments", namespace=namespace, name=name)):
        call.require(Attributes("create", "apps", "deployments", namespace=namespace))
    if (edit := request.application.edit) and not (edit.workers and edit == SpecEdit(workers=edit.workers)):
        raise BadRequest("application.edit: edit the Application instead")
    if edit and len(edit.workers) > PROCESSES_MAX:
        raise BadRequest(f"application.edit.workers: must have at most {PROCESSES_MAX} items, like a Procfile")
    if request.images:
        raise BadRequest("images: set updates.everySeconds instead")
    return msgspec.structs.replace(
        request, application=msgspec.structs.replace(request.application, name=name, namespace=namespace)
    )
