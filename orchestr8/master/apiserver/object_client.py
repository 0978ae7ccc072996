"""Read and write objects from inside a master, through normal requests that are authorized, admitted and audited."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any
from urllib.parse import urlencode

import msgspec

from orchestr8.api.patch import APPLY_PATCH
from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler
from orchestr8.errors import BadRequest, Cause
from orchestr8.manifests.manifest_text import Manifest
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import SUGGESTION_PREFIX
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import JSON, AnyResponse, HttpError, Query, Request, Response, StreamResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.store.view import View

Document = dict[str, Any]
SendRequest = Callable[[str, str, str, bytes, str], Awaitable[AnyResponse]]  # same signature as Call.api


class RequestRejected(HttpError):
    """The API rejected a request. ``causes`` lists the offending fields."""

    def __init__(self, response: Response) -> None:
        status = msgspec.json.decode(response.body)
        # Other users may read this message, as in a source's status, so it must not name the user's namespaces.
        message = status.get("message", "").partition(SUGGESTION_PREFIX)[0]
        super().__init__(response.status, status.get("reason", ""), message)
        causes = (status.get("details") or {}).get("causes") or ()
        self.causes = tuple(Cause(each.get("field", ""), each.get("message", "")) for each in causes)


class ObjectClient:
    """Client for requests on single objects. ``warnings`` holds the warnings of the last response."""

    def __init__(self, deps: ApiDeps, send: SendRequest) -> None:
        self._deps = deps
        self._send = send
        self._catalog = KindCatalog()
        self.warnings: list[str] = []

    @classmethod
    def acting_as(cls, deps: ApiDeps, identity: Identity, *, owner_uid: str = "") -> ObjectClient:
        """Return a client that uses the permissions that ``identity`` has at the time of each request.

        With ``owner_uid``, the objects that it creates get uids that ``is_generated_for`` recognizes.
        """
        names = deps.names.for_owner(owner_uid) if owner_uid else deps.names
        handler = ApiHandler(replace(deps, names=names, verifier=lambda *_: identity, routes={}))

        async def send(method: str, path: str, query: str, body: bytes, content_type: str) -> AnyResponse:
            headers = {"authorization": "Bearer known", "content-type": content_type}
            return await handler.handle(Request(method, path, Query.parse(query), headers, body), inner=True)

        return cls(deps, send)

    def target(self, api_version: str, kind: str, namespace: str, name: str) -> ResourceTarget:
        """Return the target for such an object. Raises BadRequest if the cluster does not store its kind."""
        served = self._catalog.served(self._deps.store.view()).kinds
        found = next((each for each in served if (each.api_version, each.kind) == (api_version, kind)), None)
        if found is None or not found.stored:
            raise BadRequest(
                f"this cluster does not store {kind[:80]} in {api_version[:80]}: check apiVersion and kind"
            )
        for field, text in (("name", name), ("namespace", namespace)):
            if "/" in text or text in (".", ".."):
                raise BadRequest(f"metadata.{field} {text[:80]!r}: must not contain '/' or be '.' or '..'")
        return ResourceTarget(found, namespace if found.namespaced else "", name)

    def place(self, manifest: Manifest, namespace: str) -> tuple[ResourceTarget, Document]:
        """Return a manifest's target, and its document with the namespace set. ``namespace`` is the default."""
        target = self.target(manifest.api_version, manifest.kind, manifest.namespace or namespace, manifest.name)
        metadata = {name: item for name, item in manifest.document["metadata"].items() if name != "namespace"}
        metadata |= {"namespace": target.namespace} if target.namespace else {}
        return target, {**manifest.document, "metadata": metadata}

    async def find(self, target: ResourceTarget) -> Document | None:
        """Return the object, or None if it does not exist. Raises RequestRejected."""
        try:
            return await self.request("GET", target) if target.name else None
        except RequestRejected as error:
            if error.status == 404:
                return None
            raise

    async def create(self, target: ResourceTarget, document: Document, **query: str) -> Document:
        collection = msgspec.structs.replace(target, name="")
        return await self.request("POST", collection, document, fieldValidation="Strict", **query)

    async def apply(self, target: ResourceTarget, document: Document, manager: str, *, force: bool) -> Document:
        query = {"fieldManager": manager, "fieldValidation": "Strict", "force": str(force)}
        return await self.request("PATCH", target, document, APPLY_PATCH, **query)

    async def request(
        self, method: str, target: ResourceTarget, body: Any = None, content_type: str = JSON, /, **query: str
    ) -> Document:
        """Send a request and return the decoded response. Raises RequestRejected."""
        data = b"" if body is None else msgspec.json.encode(body)
        query_string = urlencode({name: value for name, value in query.items() if value})
        response = await self._send(method, path_of(target), query_string, data, content_type)
        if not isinstance(response, Response):
            raise BadRequest(f"{target.resource} are served by an aggregated server")
        if response.status >= 400:
            raise RequestRejected(response)
        quoted = (text.removeprefix("299 - ") for name, text in response.headers if name == "warning")
        self.warnings = [msgspec.json.decode(each) for each in quoted]
        document: Document = msgspec.json.decode(response.body)
        return document

    async def read_log(self, namespace: str, pod: str, **query: str) -> bytes:
        """Return a container's log. ``query`` must limit its size. Raises RequestRejected or Unavailable."""
        target = msgspec.structs.replace(self.target("v1", "Pod", namespace, pod), subresource="log")
        response, log = await self._send("GET", path_of(target), urlencode(query), b"", JSON), bytearray()
        if isinstance(response, Response):
            raise RequestRejected(response)

        async def collect(chunk: bytes) -> None:
            log.extend(chunk)

        assert isinstance(response, StreamResponse)
        await response.run(collect)
        return bytes(log)


def path_of(target: ResourceTarget) -> str:
    kind = target.kind
    namespace = f"namespaces/{target.namespace}" if target.namespace else ""
    parts = ("apis" if kind.group else "api", kind.api_version, namespace, kind.plural, target.name, target.subresource)
    return "/" + "/".join(filter(None, parts))


def is_autoscaled(view: View, target: ResourceTarget) -> bool:
    """Return whether an autoscaler sets the replicas of this workload."""
    scaled = (each.spec.scale_target_ref for each in view.list(HorizontalPodAutoscaler, target.namespace))
    return any((each.kind, each.name) == (target.kind.kind, target.name) for each in scaled)
