"""The context that the steps of a release share: the request, and the API with the requester's permissions."""

from __future__ import annotations

import dataclasses
from contextlib import suppress

import trio
from msgspec.structs import replace

from orchestr8.api.operation import NOTE, POD_LOG, RESULT, WARNING, ReleaseParameters
from orchestr8.applications.objects import Document, SpecEdit
from orchestr8.applications.plan import ObjectKey
from orchestr8.applications.procfile_options import ProcfileOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.operation_requests import ACTING_RELEASE
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.master.sources.release_history import KEPT_CAUSE
from orchestr8.master.state.concealment import reveal
from orchestr8.problems import CrashLog
from orchestr8.util.log_excerpt import EXCERPT_READ_BYTES
from orchestr8.util.retries import poll_pause

_POLL_SECONDS, _LOG_SECONDS = 0.05, 15.0


class ReleaseSession(RequesterApi):
    """One attempt at a release.

    With ``keeps_version``, it only changes options, because its source has a version that is held back (holds.py).
    ``kept_image`` has then replaced the image of the request. With ``can_return``, an undo leads to a version that
    has served.
    """

    def __init__(self, run: OperationRun, *, is_undoing: bool = False) -> None:
        identity = replace(run.requester, extra={**run.requester.extra, ACTING_RELEASE: (run.operation.name,)})
        super().__init__(run.deps, identity, run.operation.namespace, run.operation.obj.metadata.uid)
        self.run = run
        parameters = run.parameters(ReleaseParameters)
        self.request = reveal(self.view, parameters.request, ReleaseRequest)
        self.checkout = reveal(self.view, parameters.checkout, GitCheckout) if parameters.checkout else None
        if self.checkout is not None:
            self.request = replace(
                self.request, change_cause=run.operation.status.change_cause.removeprefix(KEPT_CAUSE)
            )
        self.name = self.request.application.name
        self.procfile: ProcfileOptions | None = None
        self.keeps_version, self.kept_image = False, ""
        self.can_return = False
        self.deadline = 0.0
        self._is_undoing = is_undoing
        self._step, self._step_since = "", 0.0

    @property
    def is_overdue(self) -> bool:
        return trio.current_time() >= self.deadline

    def start_timeout(self, at_least_seconds: float = 0.0) -> None:
        self.deadline = trio.current_time() + max(self.request.timeout_seconds, at_least_seconds)

    def keep_image(self, image: str) -> None:
        """Give the request this image, and drop everything that describes the version that it had."""
        edit = replace(self.request.application.edit or SpecEdit(), keeps_image=True)
        env = {name: text for name, text in self.request.application.env.items() if not name.startswith("PROCFILE_")}
        app = replace(self.request.application, image=image, env=env, architecture="", is_image_loaded=False, edit=edit)
        self.request = replace(self.request, application=app, details=None, build=None, change_cause="")
        self.keeps_version, self.kept_image = True, image

    def skip_automatic_snapshots(self) -> None:
        """A snapshot at the change of the image would hold migrated data, and would become the default to restore."""
        deps = dataclasses.replace(self.deps, before_update=None)
        self.client = ObjectClient.acting_as(deps, self.identity, owner_uid=self.run.operation.obj.metadata.uid)

    @property
    def follows_images(self) -> bool:
        updates = ObservedApplication(self.view, self.namespace, self.name).updates
        return bool(self.request.updates.every_seconds or updates.every_seconds)

    async def pause(self, step: str, seconds: float | None = None, *, is_failing: bool = False) -> None:
        """Show what the release is waiting for, and wait a moment. Raises Conflict if it was cancelled."""
        if step != self._step:
            self._step, self._step_since = step, trio.current_time()
        self.run.progress.step(step)
        is_failing &= self.can_return
        if is_failing != self.run.operation.status.is_failing:
            await self.run.write(is_failing=is_failing)
        await trio.sleep(
            poll_pause(trio.current_time() - self._step_since, _POLL_SECONDS) if seconds is None else seconds
        )
        if not self._is_undoing:
            self.run.check_cancelled()

    async def delete_pod(self, name: str, **query: str) -> None:
        try:
            await self.client.request("DELETE", self.target("Pod", name), **query)
        except RequestRejected as error:
            if error.status != 404:
                raise

    def warn(self, *warnings: str) -> None:
        self.run.print(WARNING, *(each for each in dict.fromkeys(warnings) if each not in self.warnings))
        super().warn(*warnings)

    def print(self, kind: str, *lines: str) -> None:
        self.run.print(kind, *lines)

    def print_change(self, key: ObjectKey, verb: str) -> None:
        kind = ".".join(filter(None, (key[0].lower(), self.target(key[0]).kind.group)))
        self.run.print(RESULT, f"{kind}/{key[1]} {verb}")

    async def print_log(self, source: CrashLog, title: str, tail_lines: int) -> bool:
        """Return False if the log is empty."""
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
            return True
        if lines := log.decode(errors="replace").rstrip().splitlines():
            self.print(NOTE, title)
            self.print(POD_LOG, *lines)
        return bool(lines)

    async def clean_up_pod(self, name: str) -> None:
        """Delete a pod if possible, even during a cancellation. It is deleted with the Operation at the latest."""
        with trio.move_on_after(_LOG_SECONDS, shield=True), suppress(Orchestr8Error):
            await self.delete_pod(name)

    def owned(self, pod: Document) -> Document:
        """Return the pod with the Operation as its owner."""
        owner = self.run.operation.obj
        reference = {"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.metadata.name}
        return pod | {"metadata": pod["metadata"] | {"ownerReferences": [reference | {"uid": owner.metadata.uid}]}}
