"""The context that the steps of an upgrade share: the database's objects, with the requester's permissions."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import suppress

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.meta import Object, owner_reference
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.applications.databases.objects import CONTAINER, DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.storage import scratch
from orchestr8.master.storage.backups.hook import audit_exec
from orchestr8.rpc.methods.workers import POD_EXEC, ExecParams, ProcessInput, ProcessOutput
from orchestr8.util.names import is_generated_for

_WRITE_ATTEMPTS = 10
_EXEC_SECONDS = 300.0
_OUTPUT_BYTES = 16 << 20
_ERROR_CHARS = 300
_CHUNK_BYTES = 32 << 10


class UpgradeSession:
    """One attempt at an upgrade. Clear ``may_cancel`` once a cancellation can no longer take effect."""

    def __init__(self, run: OperationRun) -> None:
        self.run, self.deps, self.namespace = run, run.deps, run.operation.namespace
        self.name = run.operation.spec.target.rpartition("/")[2]
        # Without a controller, neither a drain nor a rollback with data stops the pods.
        owner = owner_reference(run.operation.obj, controller=False)
        self.owner: Document = msgspec.to_builtins(msgspec.structs.replace(owner, block_owner_deletion=None))
        self.may_cancel = True
        # The image changes together with the claim, so a snapshot for `rollback --with-data` would be of no use.
        deps = dataclasses.replace(run.deps, before_update=None)
        self.client = ObjectClient.acting_as(deps, run.requester, owner_uid=owner.uid)

    def target(self, kind: str, name: str = "") -> ResourceTarget:
        return self.client.target("apps/v1" if kind == "Deployment" else "v1", kind, self.namespace, name)

    def pod_name(self, step: str) -> str:
        """The name derives from the operation, so that a new leader follows the same pod."""
        return f"{self.name}-{step}-{self.run.operation.id}"

    def has_created(self, obj: Object) -> bool:
        return is_generated_for(obj.metadata.uid, self.run.operation.obj.metadata.uid)

    def server_pods(self) -> list[Pod]:
        pods = self.deps.store.view().list(Pod, self.namespace)
        return [pod for pod in pods if pod.metadata.labels.get(DATABASE_LABEL) == self.name and not pod.has_finished]

    def server_on(self, claim: str) -> Pod | None:
        """Return the server's pod if it uses this claim and is not terminating."""
        pods = (pod for pod in self.server_pods() if not pod.metadata.deletion_timestamp)
        return next((pod for pod in pods if uses_claim(pod, claim)), None)

    async def pause(self) -> None:
        await trio.sleep(scratch.POLL_SECONDS)
        if self.may_cancel:
            self.run.check_cancelled()

    async def find(self, kind: str, name: str) -> Document | None:
        return await self.client.find(self.target(kind, name))

    async def create(self, document: Document, *, dry_run: bool = False) -> None:
        """Create the object, unless an earlier attempt has."""
        try:
            await self.client.create(self.target(document["kind"]), document, dryRun="All" if dry_run else "")
        except RequestRejected as error:
            if error.reason != "AlreadyExists":
                raise

    async def change(self, kind: str, name: str, change: Callable[[Document], Document]) -> Document | None:
        """Change and return an object if it exists, and start again after a concurrent change."""
        for _ in range(_WRITE_ATTEMPTS):
            if (live := await self.find(kind, name)) is None or (changed := change(live)) == live:
                return live
            try:
                return await self.client.request("PUT", self.target(kind, name), changed)
            except RequestRejected as error:
                if error.status != 409:
                    raise
        raise Unavailable(f"{kind} {name} keeps being modified by another client")

    def check_may_execute(self) -> None:
        permission = Attributes("create", "", "pods", subresource="exec", namespace=self.namespace)
        authorization.check(self.run.requester, permission, self.deps.store.view())

    async def execute(self, pod: Pod, script: str, container: str = CONTAINER, stdin: bytes = b"") -> bytes:
        """Run a script in a container, and return its output. Raises Unavailable or OperationFailed."""
        audit_exec(self.deps, self.run.requester.user, pod, f"databases/{self.namespace}/{self.name}/upgrade")
        uid, command = pod.metadata.uid, ("sh", "-ec", script)
        params = ExecParams(uid=uid, container=container, command=command, stdin=bool(stdin), stdout=True, stderr=True)
        message, output = ProcessOutput(), {"stdout": bytearray(), "stderr": bytearray()}
        with trio.move_on_after(_EXEC_SECONDS), suppress(trio.EndOfChannel):
            async with POD_EXEC.open_on(self.deps.sessions, pod.spec.node_name or "", params) as stream:
                for start in range(0, len(stdin), _CHUNK_BYTES):
                    await stream.send(ProcessInput("stdin", stdin[start : start + _CHUNK_BYTES]))
                if stdin:
                    await stream.send(ProcessInput(stdin_closed=True))
                while (message := await stream.receive()).channel and len(output[message.channel]) < _OUTPUT_BYTES:
                    output[message.channel] += message.data or b""
        if message.exit_code is None:
            raise Unavailable(f"a command in pod {pod.metadata.name} did not finish")
        if message.exit_code:
            reason = output["stderr"].decode(errors="replace").strip()[-_ERROR_CHARS:]
            raise OperationFailed(f"a command in pod {pod.metadata.name} failed: {reason}")
        return bytes(output["stdout"])
