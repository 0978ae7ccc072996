"""The context that the steps of a clone share: both namespaces, with the requester's permissions."""

from __future__ import annotations

import trio

from orchestr8.api.patch import MERGE_PATCH
from orchestr8.applications.clone import COPIED_KINDS
from orchestr8.applications.objects import Document
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.clones.removal import SYSTEM_USER
from orchestr8.master.clones.request import CloneParameters
from orchestr8.master.operations.requested import OperationRun
from orchestr8.store.view import View

_POLL_SECONDS = 0.05
# The requester of a preview or rehearsal need not be allowed to write these, and must not escape them in the copy.
_ADMINISTERED_KINDS = frozenset({"Namespace", "LimitRange", "ResourceQuota", "Role", "RoleBinding"})


class CloneSession:
    def __init__(self, run: OperationRun) -> None:
        self.run, self.deps, self.parameters = run, run.deps, run.parameters(CloneParameters)
        self.source, self.copy = run.operation.namespace, self.parameters.copy
        self.present_claims: dict[str, str] = {}  # for the claims of databases that had another major version
        self.is_managed = bool(self.parameters.preview or self.parameters.rehearsal)
        self._requester, self._leader = (
            ObjectClient.acting_as(run.deps, user, owner_uid=run.operation.obj.metadata.uid)
            for user in (run.requester, SYSTEM_USER)
        )

    def _client_for(self, kind: str) -> ObjectClient:
        return self._leader if self.is_managed and kind in _ADMINISTERED_KINDS else self._requester

    @property
    def view(self) -> View:
        return self.deps.store.view()

    async def pause(self, step: str, seconds: float = _POLL_SECONDS) -> None:
        """Show what the clone is waiting for, and wait a moment. Raises Conflict if it was cancelled."""
        self.run.progress.step(step)
        await trio.sleep(seconds)
        self.run.check_cancelled()

    async def read_source(self) -> list[Document]:
        documents = []
        for kind, version in COPIED_KINDS.items():
            if self.view.stored_list(kind, self.source):
                client = self._client_for(kind)
                listed = await client.request("GET", client.target(version, kind, self.source, ""))
                documents += [{"apiVersion": version, "kind": kind, **each} for each in listed["items"]]
        return documents

    async def create(self, document: Document) -> None:
        """Create an object in the copy, unless an earlier attempt has."""
        self.run.check_cancelled()
        kind, name = document["kind"], document["metadata"]["name"]
        client = self._client_for(kind)
        target = client.target(document["apiVersion"], kind, self.copy, name)
        if kind != "ServiceAccount" and self.view.stored(*target.key) is not None:
            return  # a full quota would reject the request before the name is checked
        try:
            await client.create(target, document)
        except RequestRejected as error:
            if error.reason != "AlreadyExists":
                message = f"cannot create {kind.lower()}/{name}: {error.message}"
                raise HttpError(error.status, error.reason, message) from error
            if kind == "ServiceAccount":  # a controller creates the default one
                await client.request("PATCH", target, document, MERGE_PATCH)
