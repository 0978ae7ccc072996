"""Decide which fields and objects a source may remove. Pure."""

from __future__ import annotations

from functools import reduce
from typing import Any

from orchestr8.api.apply.field_sets import ITSELF, Fields, union, without_below
from orchestr8.api.apply.last_applied import KUBECTL
from orchestr8.api.well_known import SOURCE_MARK

Document = dict[str, Any]
MANAGER_PREFIX = "orchestr8-source/"
SHARED_KINDS = ("Namespace", "CustomResourceDefinition")  # several sources may define these, so they get no mark
_DATA_KINDS = (*SHARED_KINDS, "PersistentVolume", "PersistentVolumeClaim")  # they hold data that is not in git
_APPLY_COMMANDS = (KUBECTL, "kubectl-client-side-apply")
_CONTROLLERS = "kube-controller-manager"
_REPLICAS: Fields = {"f:spec": {"f:replicas": {}}}


def managing_source(metadata: Any) -> str:
    """Return the full name of the source in a stored object's mark, or ""."""
    return str(metadata.annotations.get(SOURCE_MARK, ""))


def may_prune(kind: str, metadata: Any) -> bool:
    """Return whether an object may be deleted, honouring the annotations of Flux, Argo CD and Helm."""
    flux, annotations = "kustomize.toolkit.fluxcd.io/prune", metadata.annotations
    argo = {each.strip().lower() for each in annotations.get("argocd.argoproj.io/sync-options", "").split(",")}
    return not (
        kind in _DATA_KINDS
        or "disabled" in (annotations.get(flux, "").lower(), metadata.labels.get(flux, "").lower())
        or argo & {"prune=false", "prune=confirm"}
        or annotations.get("helm.sh/resource-policy", "").strip().lower() == "keep"
    )


def entries_before_apply(live: Document, manager: str, claimed: Fields, *, is_autoscaled: bool) -> list[Document]:
    """Return the managedFields with which applying ``claimed`` removes every field that was removed from git.

    An apply removes a field only if no other manager owns it too, and the client that created the object usually does.
    A source that adopts an object also takes over the fields of the ``apply`` command or of the previous source.
    """
    entries: list[Document] = live["metadata"].get("managedFields") or []
    is_shared = live["kind"] in SHARED_KINDS

    def is_predecessor(entry: Document) -> bool:
        name = entry.get("manager", "")
        return not entry.get("subresource") and (
            name in _APPLY_COMMANDS or (name.startswith(MANAGER_PREFIX) and not is_shared)
        )

    def is_editor(entry: Document) -> bool:
        return entry["operation"] == "Update" and not entry.get("subresource") and entry.get("manager") != _CONTROLLERS

    own = [each for each in entries if (each.get("manager"), each["operation"]) == (manager, "Apply")]
    merged = own or ([] if is_shared else list(filter(is_predecessor, entries)))
    if not merged:
        return entries
    owned = reduce(union, (each["fieldsV1"] for each in merged))
    if is_autoscaled and "f:replicas" not in claimed.get("f:spec", {}):  # removing the count would reset it to 1
        owned = without_below(owned, _REPLICAS)
    dropped, result = _missing_from(owned, claimed), []
    for entry in entries:
        if entry is merged[0]:
            result.append({**entry, "manager": manager, "operation": "Apply", "fieldsV1": owned})
        elif entry not in merged:
            is_replaced = is_predecessor(entry) or is_editor(entry)
            result.append({**entry, "fieldsV1": without_below(entry["fieldsV1"], dropped)} if is_replaced else entry)
    return [each for each in result if each["fieldsV1"]]


def _missing_from(owned: Fields, claimed: Fields) -> Fields:
    """Return the outermost fields of ``owned`` that ``claimed`` does not have."""
    missing: Fields = {}
    for step, children in owned.items():
        if step != ITSELF and step not in claimed:
            missing[step] = {}
        elif below := _missing_from(children, claimed.get(step, {})):
            missing[step] = below
    return missing
