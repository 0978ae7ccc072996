"""The context that the steps of a release share: the request, and the API with the requester's permissions."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import suppress

import trio
from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import NOTE, POD_LOG, WARNING, ReleaseParameters
from orchestr8.applications.objects import Document
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.operation_requests import ACTING_RELEASE
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.operations.concealment import reveal
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.problems import CrashLog
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_READ_BYTES

WRITE_ATTEMPTS = 10
_POLL_SECONDS, _LOG_SECONDS = 0.05, 15.0
_API_VERSIONS = {
    **dict.fromkeys(("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"), "apps/v1"),
    **dict.fromkeys(("LoadedImage", "ClusterSettings"), "orchestr8.io/v1"),
    "CronJob": "batch/v1",
    "Ingress": "networking.k8s.io/v1",
}


class ReleaseSession:
    """One attempt at a release. Every write is an API request, so it is authorized, admitted, charged and audited."""

    def __init__(self, run: OperationRun, *, is_undoing: bool = False) -> None:
        self.run, self.deps = run, run.deps
        parameters = run.parameters(ReleaseParameters)
        self.request = reveal(self.view, parameters.request, ReleaseRequest)
        self.checkout = reveal(self.view, parameters.checkout, GitCheckout) if parameters.checkout else None
        if self.checkout is not None:
            self.request = replace(self.request, change_cause=run.operation.status.change_cause)
        self.name, self.namespace = self.request.application.name, run.operation.namespace
        self._identity = replace(run.requester, extra={**run.requester.extra, ACTING_RELEASE: (run.operation.name,)})
        self.client = self._new_client(run.deps)
        self.deadline = 0.0
        self._is_undoing = is_undoing

    @property
    def view(self) -> View:
        return self.deps.store.view()

    @property
    def is_overdue(self) -> bool:
        return trio.current_time() >= self.deadline

    def start_timeout(self, at_least_seconds: float = 0.0) -> None:
        self.deadline = trio.current_time() + max(self.request.timeout_seconds, at_least_seconds)

    def skip_automatic_snapshots(self) -> None:
        """A snapshot at the change of the image would hold migrated data, and would become the default to restore."""
        self.client = self._new_client(dataclasses.replace(self.deps, before_update=None))

    def _new_client(self, deps: ApiDeps) -> ObjectClient:
        return ObjectClient.acting_as(deps, self._identity, owner_uid=self.run.operation.obj.metadata.uid)

    async def pause(self, step: str, seconds: float = _POLL_SECONDS) -> None:
        """Show what the release is waiting for, and wait a moment. Raises Conflict if it was cancelled."""
        self.run.progress.step(step)
        await trio.sleep(seconds)
        if not self._is_undoing:
            self.run.check_cancelled()

    def may(self, attributes: Attributes) -> bool:
        return authorization.is_allowed(self.run.requester, attributes, self.view)

    def target(self, kind: str, name: str = "") -> ResourceTarget:
        return self.client.target(_API_VERSIONS.get(kind, "v1"), kind, self.namespace, name)

    async def find(self, kind: str, name: str) -> Document | None:
        return await self.client.find(self.target(kind, name))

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

    async def delete_pod(self, name: str, **query: str) -> None:
        try:
            await self.client.request("DELETE", self.target("Pod", name), **query)
        except RequestRejected as error:
            if error.status != 404:
                raise

    def warn(self, *warnings: str) -> None:
        self.run.print(WARNING, *warnings)

    async def print_log(self, source: CrashLog, title: str, tail_lines: int) -> None:
        query = {
            "container": source.container,
            "previous": str(source.previous).lower(),
            "tailLines": str(tail_lines),
            "limitBytes": str(EXCERPT_READ_BYTES),
        }
        try:
            with trio.fail_after(_LOG_SECONDS):
                log = await self.client.read_log(self.namespace, source.pod, **query)
        except (Orchestr8Error, trio.TooSlowError) as error:
            self.run.print(NOTE, f"The log of {source.pod} is unavailable: {str(error) or 'the node did not respond'}")
            return
        if lines := log.decode(errors="replace").rstrip().splitlines():
            self.run.print(NOTE, title)
            self.run.print(POD_LOG, *lines)

    async def clean_up_pod(self, name: str) -> None:
        """Delete a pod if possible, even during a cancellation. It is deleted with the Operation at the latest."""
        with trio.move_on_after(_LOG_SECONDS, shield=True), suppress(Orchestr8Error):
            await self.delete_pod(name)

    def owned(self, pod: Document) -> Document:
        """Return the pod with the Operation as its owner."""
        owner = self.run.operation.obj
        reference = {"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.metadata.name}
        return pod | {"metadata": pod["metadata"] | {"ownerReferences": [reference | {"uid": owner.metadata.uid}]}}
