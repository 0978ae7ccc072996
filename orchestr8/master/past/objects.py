"""Give an object an earlier version, through the API and with the requester's permissions."""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.api.operation import CLAIM
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL
from orchestr8.api.storage.volume import AWAITS_RESTORE
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.errors import Unavailable
from orchestr8.manifests import diff
from orchestr8.manifests.user_fields import authored_part
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.bodies import creation_body, update_body
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.versions import label_of
from orchestr8.store.command import Key


class ObjectChange(NamedTuple):
    """``live`` is None for a creation, and ``body`` for a deletion."""

    key: Key
    live: Document | None
    body: Document | None

    def describe(self) -> str:
        if self.live and self.body:
            return f"{label_of(self.key)}: {diff.summary(resumed(self.live), self.body) or 'starts again'}"
        return f"{label_of(self.key)} is {'deleted' if self.live else 'created again'}"

    async def send(self, api: RequesterApi, *, dry_run: bool = False) -> None:
        """An object whose immutable fields differ is deleted and created again, unless it is a claim."""
        target = api.target(self.key.kind, self.key.name)
        query = {"dryRun": "All" if dry_run else ""}
        if self.live and self.body:
            metadata = {name: each for name, each in self.body["metadata"].items() if name != "resourceVersion"}
            try:
                await api.client.request("PUT", target, self.body | {"metadata": metadata}, **query)
                return
            except RequestRejected as error:
                if error.status != 422 or "immutable" not in error.message or self.key.kind == CLAIM:
                    raise
        if self.live:
            await api.client.request("DELETE", target, **query)
        if self.body and not (self.live and dry_run):
            await api.write(creation_body(self.body, api.view), dry_run=dry_run)


async def find_change(api: RequesterApi, key: Key, wanted: Document | None) -> ObjectChange | None:
    """Return None if the object needs no change. A claim is never deleted, and a new one waits for its data."""
    live = await api.find(key.kind, key.name)
    if wanted is None:
        return ObjectChange(key, live, None) if live and key.kind != CLAIM else None
    if live is None:
        return ObjectChange(key, None, _unbound(wanted) if key.kind == CLAIM else wanted)
    if key.kind != CLAIM and "deletionTimestamp" in live["metadata"]:
        raise Unavailable(f"{label_of(key)} is still being deleted: wait, or remove its finalizers, and try again")
    body = update_body(wanted, live) | ({"spec": live["spec"]} if key.kind == CLAIM else {})
    return ObjectChange(key, live, body) if authored_part(body) != authored_part(live) else None


def _unbound(claim: Document) -> Document:
    spec = {name: each for name, each in claim["spec"].items() if not name.startswith(("volumeName", "dataSource"))}
    kept = {name: each for name, each in annotations_of(claim).items() if name not in (UNDELETE, UNDELETE_APPROVAL)}
    return claim | {"spec": spec, "metadata": claim["metadata"] | {"annotations": kept | {AWAITS_RESTORE: "latest"}}}
