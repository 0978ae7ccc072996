"""Plan the API requests that restore an earlier version of an object, and anything deleted with it.

A namespace may have held thousands of objects, so planning calls ``pause`` between them. It does no I/O itself.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from shlex import quote

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.encoding import codec
from orchestr8.api.patch import APPLY_PATCH, MERGE_PATCH
from orchestr8.api.patch.merge import merge_patch
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.host_directory import HOST_CLASS, HOST_DIRECTORY
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL, TrashListRequest, TrashSurvey
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.boundary import WORKLOAD_KINDS
from orchestr8.errors import Conflict, NotFound
from orchestr8.manifests import export
from orchestr8.manifests.user_fields import Document, authored_part
from orchestr8.master.history.access import KindNames, Reader, names_of, names_of_definition, required_permission
from orchestr8.master.history.bodies import creation_body, existing_owners, update_body
from orchestr8.master.history.claim_data import RevertedClaim, replaced_claim_note, trash_note
from orchestr8.master.history.deleted_sources import SOURCE, Reverter, deleted_source, source_document, source_refusal
from orchestr8.master.history.entry import CREATED, DELETED, HistoryEntry
from orchestr8.master.history.ledger import MAX_REVISION, Ledger
from orchestr8.master.history.namespace_images import image_patches, missing_image_notes
from orchestr8.master.history.released_specs import is_deleted_application, released_version
from orchestr8.master.history.rescue import without_deletion
from orchestr8.master.sources import record as sources
from orchestr8.master.volume_rules.deleted_data import approval
from orchestr8.store.command import Key
from orchestr8.store.view import View

Pause = Callable[[int], Awaitable[None]]  # takes the size of the JSON that is about to be decoded
_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch"}
_DEFINITION, _CLAIM = "CustomResourceDefinition", "PersistentVolumeClaim"
_SOURCE_NAMES = KindNames(SOURCE, "", "configmaps", namespaced=True)  # the permissions on ConfigMaps apply to sources
_EMPTY_TRASH = TrashSurvey()
_DEFAULT_ACCOUNT = "ServiceAccount", "default"  # a controller creates an empty one in each new namespace


@dataclass(frozen=True, slots=True)
class RevertStep:
    """One API request, which sends ``body`` to turn ``live`` into ``wanted``.

    A step that ``waits`` cannot be attempted until the first step has restored its namespace or CRD.
    ``undeletes`` is the UID of the deleted claim whose data the new claim may have. ``rescues`` is the claim
    whose deletion the step cancels (rescue.py), in which case the request is only a dry run. A step with a ``source``
    stores that git source instead of sending a request.
    """

    key: Key
    names: KindNames
    method: str
    live: Document | None
    wanted: Document
    body: Document
    content_type: str = "application/json"
    waits: bool = False
    undeletes: str = ""
    rescues: PersistentVolumeClaim | None = None
    source: sources.Source | None = None

    def approved_body(self, view: View) -> Document:
        """Return the body to send. An approval names the namespace's UID, which an earlier step may have assigned."""
        if not (value := approval(view, self.key.namespace, self.undeletes)):
            return self.body
        metadata = self.body["metadata"]
        annotations = {**metadata["annotations"], UNDELETE_APPROVAL: value}
        return {**self.body, "metadata": {**metadata, "annotations": annotations}}

    @property
    def path(self) -> str:
        namespace = f"/namespaces/{self.key.namespace}" if self.key.namespace else ""
        name = "" if self.method == "POST" else f"/{self.key.name}"
        root = "apis" if self.names.group else "api"
        return f"/{root}/{self.wanted['apiVersion']}{namespace}/{self.names.plural}{name}"

    @property
    def right(self) -> Attributes:
        right = required_permission(_VERBS[self.method], self.names, self.key)
        return right if self.key.namespace or self.method != "POST" else msgspec.structs.replace(right, namespace="")


@dataclass(slots=True)
class RevertPlan:
    """The ordered steps of a revert, and notes for the user to read first. ``entry`` is the chosen revision."""

    entry: HistoryEntry
    trash: TrashSurvey = _EMPTY_TRASH
    steps: list[RevertStep] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    async def digest(self, pause: Pause) -> str:
        """Return the plan's ID, which changes only if the preview shown to the user would change.

        The steps are hashed as one JSON list, so that masters of all versions compute the same ID.
        """
        digest = hashlib.blake2b(b"[", digest_size=12)
        for index, step in enumerate(self.steps):
            await pause(0)
            shown = (step.key, step.live and authored_part(step.live), authored_part(step.wanted))
            digest.update(b"," * bool(index) + msgspec.json.encode(shown, order="deterministic"))
        digest.update(b"]")
        return digest.hexdigest()


def choose(
    entries: Sequence[HistoryEntry], label: str, view: View, *, to: int | None, before: int | None
) -> tuple[HistoryEntry, bytes]:
    """Return the chosen revision and the JSON to restore. The default is the version before the last change.

    ``entries`` are the revisions of the object ``label``, oldest first. Raises NotFound and Conflict.
    """
    number = to if to is not None else before
    if number is None:
        entry = next((each for each in reversed(entries) if each.before), None)
        if entry is None:
            raise NotFound(f"{label} has no earlier version: it was not changed or deleted within the retention period")
    else:
        entry = find_revision(entries, label, number)
    json = (entry.after or entry.before) if to is not None else entry.before
    if not json:
        raise NotFound(f"revision {entry.revision} created {label}, so there is nothing before it: delete it instead")
    if entry.key.kind != APPLICATION_KIND or is_deleted_application(entry):
        return entry, json
    live = stored.json if (stored := view.stored(*entry.key)) else b""
    outcome = next((each.before for each in entries if each.revision > entry.revision), live)
    if (released := released_version(json, outcome if json == entry.after else b"", view)) is None:
        name, namespace = entry.key.name, entry.key.namespace
        raise Conflict(
            f"{label} was not reverted, because the history does not show that this version was ever released: "
            f"use `orchestr8 rollback app/{quote(name)} -n {namespace}`, or deploy it yourself"
        )
    return entry, released


def find_revision(entries: Sequence[HistoryEntry], label: str, number: int) -> HistoryEntry:
    """Return the entry with that number. Raises NotFound."""
    entry = next((each for each in entries if each.revision == number), None)
    if entry is None:
        known = ", ".join(str(each.revision) for each in entries[-5:]) or "none"
        raise NotFound(f"{label} has no revision {number}; the most recent revisions are: {known}")
    return entry


def trash_query(entry: HistoryEntry, json: bytes) -> TrashListRequest | None:
    """Select the trash entries that restoring ``json`` depends on, or return None if it depends on none."""
    if (entry.key.kind, entry.reason) == ("Namespace", DELETED):
        return TrashListRequest(namespace=entry.key.name)
    if entry.key.kind == _CLAIM and (volume := msgspec.json.decode(json)["spec"].get("volumeName")):
        return TrashListRequest(namespace=entry.key.namespace, volumes=frozenset({volume}))
    return None


def plan_rescue(claim: PersistentVolumeClaim, view: View) -> RevertPlan:
    """Plan to cancel the deletion of a claim. That needs no history, because the deletion may be weeks old."""
    meta = claim.metadata
    key, rescued = Key(_CLAIM, meta.namespace, meta.name), without_deletion(view, claim)
    live, wanted = codec.to_builtins(claim), codec.to_builtins(rescued)
    step = RevertStep(key, names_of(_CLAIM, view), "PUT", live, wanted, live, rescues=claim)
    note = (
        f"The claim {key.name} is still being deleted. This cancels the deletion: its data and pods are not affected."
    )
    return RevertPlan(HistoryEntry(int(meta.resource_version or 0), 0, key, DELETED), steps=[step], notes=[note])


async def plan_revert(
    entry: HistoryEntry, json: bytes, revisions: Ledger, view: View, reader: Reader, trash: TrashSurvey, pause: Pause
) -> RevertPlan:
    """Plan how to restore ``json``, a version of the entry's object. Raises Conflict if that is impossible."""
    plan, key, names = RevertPlan(entry, trash), entry.key, names_of(entry.key.kind, view)
    earlier: Document = msgspec.json.decode(json)
    stored = view.stored(*key)
    _check_possible(key, earlier, view)
    if stored is None:
        _add_creation(plan, entry, names, earlier, view, reader)
    else:
        live = msgspec.json.decode(stored.json)
        _note_replaced_claim(plan, key, earlier, live, view)
        body = update_body(earlier, live)
        if authored_part(body) != authored_part(live):
            plan.steps.append(RevertStep(key, names, "PUT", live, body, body))
    if entry.reason == DELETED and key.kind in ("Namespace", _DEFINITION):
        own_steps = len(plan.steps)
        await _add_contents(plan, revisions, view, reader, pause)
        contents = sorted(plan.steps[own_steps:], key=lambda step: export.apply_order(step.wanted))
        del plan.steps[own_steps:]
        if key.kind == "Namespace":
            contents[:0] = _return_images(plan, earlier, contents, view, reader)
        for step in contents:
            await pause(0)
            plan.steps.append(replace(step, waits=stored is None))
    return plan


async def add_sources(
    plan: RevertPlan, revisions: Ledger, view: View, reader: Reader, user: Reverter, pause: Pause
) -> None:
    """Add the git sources of a deleted namespace last, because a sync would create empty claims."""
    parent, namespace = plan.entry, plan.entry.key.name
    if (parent.key.kind, parent.reason) != ("Namespace", DELETED):
        return
    uid, found = msgspec.json.decode(parent.before)["metadata"].get("uid", ""), {}
    for entry in revisions.between(parent.revision, MAX_REVISION):
        await pause(0)
        if entry.reason == DELETED and sources.is_record(entry.key) and (source := deleted_source(entry, uid)):
            found[source.name] = source
    # A source holds its application's variables. The time of the namespace's deletion marks them as the earlier one's.
    contents = (msgspec.structs.replace(parent, key=Key(kind, namespace, "")) for kind in ("ConfigMap", "Secret"))
    missing = [each for each in found.values() if each.namespace == namespace and sources.read(view, each.key) is None]
    if missing and not all(map(reader.sees, contents)):
        plan.notes.append(f"Skipped ({len(missing)}): git sources, which need permission to read Secrets.")
        return
    for source in missing:
        if refusal := source_refusal(source, user, view):
            again = f"pass {source.spec.url} to `orchestr8 {'deploy' if source.application else 'source add'}`"
            plan.notes.append(f"Skipped the git source {source.name}: {refusal}. To add it as yours, {again}.")
        else:
            key, shown = Key(SOURCE, namespace, source.name), source_document(source)
            waits = view.stored(*parent.key) is None
            plan.steps.append(RevertStep(key, _SOURCE_NAMES, "POST", None, shown, shown, waits=waits, source=source))


def _return_images(
    plan: RevertPlan, namespace: Document, contents: Sequence[RevertStep], view: View, reader: Reader
) -> list[RevertStep]:
    """Return the steps that give the namespace its private images back, and note those that it will lack."""
    name, names = namespace["metadata"]["name"], names_of("LoadedImage", view)
    steps, returned = [], []
    for image, patch in image_patches(view, name, namespace["metadata"].get("uid", "")):
        live, key = codec.to_builtins(image), Key("LoadedImage", "", image.metadata.name)
        step = RevertStep(key, names, "PATCH", live, merge_patch(live, patch), patch, MERGE_PATCH)
        if reader.may(step.right):
            steps.append(step)
            returned.append(image)
    workloads = (each.wanted for each in contents if each.key.kind in WORKLOAD_KINDS)
    plan.notes += missing_image_notes(view, name, workloads, returned)
    return steps


def _check_possible(key: Key, earlier: Document, view: View) -> None:
    label = f"{key.kind.partition('.')[0].lower()} {key.name}"
    stored, namespace = view.stored(*key), view.stored("Namespace", "", key.namespace)
    if key.namespace and (namespace is None or namespace.obj.metadata.deletion_timestamp is not None):
        raise Conflict(f"namespace {key.namespace} was deleted: run `orchestr8 revert namespace/{key.namespace}` first")
    if stored is not None and stored.obj.metadata.deletion_timestamp is not None:
        raise Conflict(f"{label} is still being deleted: revert it when it is gone")
    if stored is None and key.kind == "Node":
        raise Conflict(f"{label} can only be restored by rejoining its host: run `orchestr8 join ADDRESS TOKEN` there")
    if stored is None and key.kind == "CertificateSigningRequest":
        raise Conflict(f"{label} would become a request in your name: ask its owner to create it again")
    if stored is None and key.kind == "Pod" and any(each.get("controller") for each in existing_owners(earlier, view)):
        raise Conflict(f"{label} belongs to a workload, which replaces its pods automatically")


async def _add_contents(plan: RevertPlan, revisions: Ledger, view: View, reader: Reader, pause: Pause) -> None:
    """Add steps that re-create everything that was deleted with the plan's object and is still missing."""
    parent, hidden, finished, unserved = plan.entry, 0, 0, 0
    defined = names_of_definition(codec.decode(_DEFINITION, parent.before)) if parent.key.kind == _DEFINITION else None
    for entry in await _deleted_with(parent, defined, revisions, pause):
        await pause(len(entry.before))
        key, names = entry.key, defined or names_of(entry.key.kind, view)
        document: Document = msgspec.json.decode(entry.before)
        stored = view.stored(*key)
        is_placeholder = (
            (key.kind, key.name) == _DEFAULT_ACCOUNT
            and stored
            and export.is_created_by_cluster(msgspec.json.decode(stored.json))
        )
        if stored is not None and key.kind == _CLAIM and reader.sees(entry, names):
            _note_replaced_claim(plan, key, document, msgspec.json.decode(stored.json), view)
        if export.is_created_by_cluster(document) or (stored is not None and not is_placeholder):
            continue
        if not reader.sees(entry, names):
            hidden += 1
        elif export.has_run(document):
            finished += 1
        elif names.plural == "*":
            unserved += 1
        else:
            _add_creation(plan, entry, names, document, view, reader)
    for count, why in (
        (hidden, "objects that you do not have permission to read"),
        (finished, "finished Jobs and pods, which would run again"),
        (unserved, "objects whose CustomResourceDefinition was deleted; revert it, then repeat this revert"),
    ):
        if count:
            plan.notes.append(f"Skipped ({count}): {why}.")


async def _deleted_with(
    parent: HistoryEntry, defined: KindNames | None, revisions: Ledger, pause: Pause
) -> list[HistoryEntry]:
    """Return the deletions of the parent's contents, up to the point where the parent was re-created."""
    deletions: list[HistoryEntry] = []
    for entry in revisions.between(parent.revision, MAX_REVISION):
        if entry.key == parent.key and entry.reason == CREATED:
            break
        is_inside = entry.key.kind == defined.stored if defined else entry.key.namespace == parent.key.name
        if is_inside and entry.reason == DELETED:
            deletions.append(entry)
        await pause(0)
    return deletions


def _add_creation(
    plan: RevertPlan, entry: HistoryEntry, names: KindNames, earlier: Document, view: View, reader: Reader
) -> None:
    key, undeletes = entry.key, ""
    manifest = creation_body(earlier, view)
    if key.kind == _CLAIM:
        deleted = RevertedClaim.from_document(key, earlier)
        if _rebind_volume(plan, deleted, manifest, view, may_have_data=reader.may_have_data(entry)):
            undeletes = deleted.uid
    elif key.kind == "PersistentVolume":
        plan.notes.append(
            f"Only the PersistentVolume object {key.name} is restored, not any data that was deleted with it."
        )
    if (key.kind, key.name) == _DEFAULT_ACCOUNT:
        plan.steps.append(RevertStep(key, names, "PATCH", None, manifest, manifest, APPLY_PATCH))
    else:
        plan.steps.append(RevertStep(key, names, "POST", None, manifest, manifest, undeletes=undeletes))


def _note_replaced_claim(plan: RevertPlan, key: Key, earlier: Document, live: Document, view: View) -> None:
    if key.kind != _CLAIM:
        return
    if note := replaced_claim_note(RevertedClaim.from_document(key, earlier), live, view, plan.trash):
        plan.notes.append(note)


def _rebind_volume(
    plan: RevertPlan, deleted: RevertedClaim, claim: Document, view: View, *, may_have_data: bool
) -> bool:
    """Rebind the claim to its volume if that was retained or is in a trash, and add a note about the data.

    Return whether the claim waits for data from a trash.
    """
    key, volume_name = deleted.key, deleted.volume_name
    if not volume_name:
        return False
    stored = view.stored("PersistentVolume", "", volume_name)
    if stored is None or not (isinstance(stored.obj, PersistentVolume) and deleted.has_retained(view, stored.obj)):
        note = trash_note(deleted, view, plan.trash)
        if note and may_have_data:
            # Naming the volume keeps the claim Pending until the leader has restored it (storage/trash/undelete.py).
            claim["spec"]["volumeName"] = volume_name
            claim["metadata"]["annotations"] = {**claim["metadata"].get("annotations", {}), UNDELETE: volume_name}
            plan.notes.append(note)
            return True
        claim["spec"].pop("volumeName", None)
        if claim["spec"].get("storageClassName") == HOST_CLASS:
            path = claim["metadata"].get("annotations", {}).get(HOST_DIRECTORY)
            plan.notes.append(f"The claim {key.name} gets the files that are now in {path} on its node.")
            return False
        why = (
            "its data belongs to a deleted namespace, and only a user who may create claims in all namespaces can "
            "bring that back."
            if note
            else "its volume was not retained and is not in any node's trash. Restore a backup or a file, as in "
            f"`orchestr8 volume restore {quote(key.name)} --from latest -n {key.namespace}`."
        )
        plan.notes.append(f"The claim {key.name} will be restored EMPTY: {why}")
        return False
    claim["spec"]["volumeName"] = volume_name
    plan.notes.append(f"The claim {key.name} gets its data back: the volume {volume_name} was retained.")
    live = msgspec.json.decode(stored.json)
    if (live["spec"].get("claimRef") or {}).get("uid"):  # still bound to the deleted claim
        reference = {name: item for name, item in live["spec"]["claimRef"].items() if name != "uid"}
        wanted = {**live, "spec": {**live["spec"], "claimRef": reference}}
        patch = {"spec": {"claimRef": {"uid": None}}}
        plan.steps.append(
            RevertStep(stored.key, names_of(stored.kind, view), "PATCH", live, wanted, patch, MERGE_PATCH)
        )
    return False
