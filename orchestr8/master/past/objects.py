"""The steps that give an object an earlier version, through the API and with the requester's permissions."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple

import msgspec

from orchestr8.api.operation import CLAIM
from orchestr8.api.patch import JSON_PATCH
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL
from orchestr8.api.storage.volume import AWAITS_RESTORE
from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.api.workloads.revision_list import Revision, rolled_back
from orchestr8.applications.boundary import WORKLOAD_KINDS
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.databases.upgrade import serving
from orchestr8.applications.followers import FOLLOWS, updated_follower
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.rollback import restored_template
from orchestr8.applications.variables import PUBLIC_VARIABLES, VARIABLES_DIGEST
from orchestr8.applications.version_names import version_name
from orchestr8.errors import Conflict, Unavailable
from orchestr8.manifests import diff
from orchestr8.manifests.user_fields import authored_part
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.requester import WRITE_ATTEMPTS, RequesterApi
from orchestr8.master.history.bodies import creation_body, update_body
from orchestr8.master.past.databases import claim_like
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.versions import label_of
from orchestr8.store.command import Key

_FIELD_MANAGER = "orchestr8-rollback"


class ObjectChange(NamedTuple):
    """``live`` is None for a creation, and ``body`` for a deletion."""

    key: Key
    live: Document | None
    body: Document | None

    def describe(self) -> str:
        if self.live and self.body:
            return f"{label_of(self.key)}: {describe_change(resumed(self.live), self.body) or 'starts again'}"
        if self.live and self.key.kind == "Ingress" and (hosts := _describe_hosts(ingress_hosts(self.live), [])):
            return f"{label_of(self.key)} is deleted: {hosts}"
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


class TemplateChange(NamedTuple):
    """A patch of a workload. It is derived again from each version, so that it keeps concurrent changes of others."""

    key: Key
    live: Document
    change: Callable[[Document], Document]
    revision: int = 0

    @property
    def body(self) -> Document:
        return self.change(self.live)

    def describe(self) -> str:
        summary = describe_change(resumed(self.live), resumed(self.body))
        return f"{label_of(self.key)}{f' returns to revision {self.revision}' if self.revision else ''}: {summary}"

    async def send(self, api: RequesterApi, *, dry_run: bool = False) -> None:
        await patch_workload(api, self.key, self.change, dry_run=dry_run)


Change = ObjectChange | TemplateChange


def describe_change(before: Document, after: Document) -> str:
    """Summarise a change. For a new image, that is the two versions."""
    if before["kind"] in WORKLOAD_KINDS and images_in(before) != images_in(after):
        old, new = document_version(before), document_version(after)
        return f"{old} → {new}" if old != new else f"another build of {new}"
    if before["kind"] == "Ingress" and (hosts := _describe_hosts(ingress_hosts(before), ingress_hosts(after))):
        return hosts
    summary = diff.summary(_without_records(before), _without_records(after), names_variables=True)
    return summary or (diff.summary(before, after) and "the values of its variables")


def _describe_hosts(old: list[str], new: list[str]) -> str:
    changes = [f"{each} is no longer served" for each in old if each not in new]
    changes += (f"{each} is served" for each in new if each not in old)
    return "; ".join(changes + [f"{each} is the main name" for each in new[:1] if each in old[1:]])


def _without_records(document: Document) -> Document:
    """These annotations only follow from the variables, and mean nothing to a reader."""
    if document["kind"] != "Deployment":
        return document
    result = copy.deepcopy(document)
    for name in (VARIABLES_DIGEST, PUBLIC_VARIABLES):
        set_annotation(result["spec"]["template"], name, "")
    return result


def document_version(workload: Document) -> str:
    return version_name(annotations_of(workload).get(CHANGE_CAUSE, ""), images_in(workload))


def images_in(workload: Document) -> list[str]:
    pod = workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]
    return [each.get("image", "") for each in pod["containers"]]


async def patch_workload(
    api: RequesterApi, key: Key, change: Callable[[Document], Document], *, dry_run: bool = False
) -> None:
    """Change a workload if it exists. A rollback needs only the permission to patch it."""
    for remaining in reversed(range(WRITE_ATTEMPTS)):
        await api.deps.store.read_barrier()
        if (stored := api.view.stored(*key)) is None:
            return
        live = msgspec.json.decode(stored.json)
        if (changed := change(live)) == live:
            return
        fields = {f"/metadata/{name}": changed["metadata"].get(name, {}) for name in ("labels", "annotations")}
        fields |= {"/metadata/resourceVersion": str(stored.revision), "/spec": changed["spec"]}
        patch = [{"op": "add", "path": path, "value": value} for path, value in fields.items()]
        try:
            await api.client.request(
                "PATCH",
                api.target(key.kind, key.name),
                patch,
                JSON_PATCH,
                fieldManager=_FIELD_MANAGER,
                dryRun="All" if dry_run else "",
            )
        except RequestRejected as error:
            await api.deps.store.read_barrier()
            if error.status != 409 or not remaining or api.view.stored(*key) is stored:
                raise
        else:
            api.warn(*api.client.warnings)
            return


def template_changes(
    api: RequesterApi, revisions: Mapping[Key, Revision], followers: Iterable[Key], then: Callable[[Document], Document]
) -> list[TemplateChange]:
    """Return the changes that restore the revisions, and give the ``followers`` their images and variables.

    ``then`` is applied last, and may keep a workload stopped.
    """

    def read(key: Key) -> Document:
        if (stored := api.view.stored(*key)) is None:
            raise Conflict(f"{label_of(key)} was deleted")
        return dict(msgspec.json.decode(stored.json))

    def restore(revision: Revision, live: Document) -> Document:
        return then(rolled_back(resumed(live), revision))

    def follow(main: Document, live: Document) -> Document:
        return then(updated_follower(resumed(live), main))

    changes = [
        TemplateChange(key, live, partial(restore, each), each.number)
        for key, each in revisions.items()
        if restored_template(live := read(key), each) != live["spec"]["template"]  # it may only lack a volume
    ]
    for key in followers:
        followed = Key("Deployment", key.namespace, read(key)["metadata"].get("labels", {}).get(FOLLOWS, ""))
        if revision := revisions.get(followed):
            main = rolled_back(read(followed), revision)
            main["spec"]["template"] = restored_template(read(followed), revision)
            changes.append(TemplateChange(key, read(key), partial(follow, main)))
    return [each for each in changes if each.body["spec"] != each.live["spec"]]


async def database_changes(api: RequesterApi, database: Database, then: Callable[[Document], Document]) -> list[Change]:
    """Return the changes that switch a database to the claim and image of another major version."""
    key, claim_key = Key("Deployment", api.namespace, database.name), Key(CLAIM, api.namespace, database.claim)
    live = await api.find(key.kind, key.name)
    if live is None or (present := Database.of(live)) is None:
        raise Conflict(f"database {database.name} was deleted")
    changes: list[Change] = [TemplateChange(key, live, lambda each: then(serving(resumed(each), database)))]
    if await api.find(CLAIM, database.claim) is None and (model := await api.find(CLAIM, present.claim)):
        changes.insert(0, ObjectChange(claim_key, None, _unbound(claim_like(model, database.claim))))
    return changes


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
