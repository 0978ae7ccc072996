"""Give each version of a pod's Secrets and ConfigMaps a name of its own, so that a rollback restores them. Pure."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Mapping

from orchestr8.api.workloads.revision_list import Revision
from orchestr8.applications.names import object_name
from orchestr8.compose.inputs_digest import INPUTS_DIGEST, DigestKey, content_digest, inputs_digest
from orchestr8.compose.objects import Object

REVISION_KINDS = ("ReplicaSet", "ControllerRevision")
_VERSION_CHARS = 10


def with_versioned_names(files: list[Object], spec: Object, key: DigestKey) -> tuple[list[Object], Object]:
    """Return the files with a digest of their content in their names, and the pod spec that refers to them.

    A file that version 0.1 stored without a digest keeps its name until it changes, so that its pods keep running.
    """
    names = {
        (each["kind"], name): object_name(name, inputs_digest([each], DigestKey(key.value))[:_VERSION_CHARS])
        for each in files
        if content_digest(each) not in key.stored and (name := each["metadata"]["name"])
    }
    files, spec = copy.deepcopy(files), copy.deepcopy(spec)
    for kind, holder, field in (*((each["kind"], each["metadata"], "name") for each in files), *_references(spec)):
        holder[field] = names.get((kind, holder[field]), holder[field])
    return files, spec


def files_of_revisions(revisions: Iterable[Object]) -> set[tuple[str, str]]:
    """Return the kind and name of each Secret and ConfigMap that a rollback to one of the revisions would need."""
    templates = ((each.get("data") or each).get("spec", {}).get("template", {}) for each in revisions)
    return {(kind, holder[field]) for each in templates for kind, holder, field in _references(each.get("spec", {}))}


def rollback_warnings(revisions: Mapping[int, Revision], number: int) -> list[str]:
    """Describe what a service's revision depends on, but a rollback does not restore."""
    old = _site_variables(revisions[number]) - _site_variables(revisions[max(revisions)]) if number in revisions else ()
    advice = "but the site keeps its present host name. To restore both, use `rollback --at`"
    return [
        *(f"the pods will link to {each}, {advice}" for each in sorted(old)),
        *overwritten_files_warnings(revisions, number),
    ]


def overwritten_files_warnings(revisions: Mapping[int, Revision], number: int) -> list[str]:
    """Warn if another revision has the same files with other values, as after version 0.1 or `compose convert`."""

    def inputs(template: Object) -> tuple[str, list[str]]:
        names = {f"{kind.lower()}/{holder[field]}" for kind, holder, field in _references(template["spec"])}
        return (template.get("metadata", {}).get("annotations") or {}).get(INPUTS_DIGEST, ""), sorted(names)

    digest, files = inputs(revisions[number].template) if number in revisions else ("", [])
    # A keyed digest is longer. It can differ for the same values, and it comes with versioned names.
    others = (inputs(each.template) for each in revisions.values() if each.number > number)
    if not files or not any(
        names == files and other != digest and len(other) == len(digest) == _VERSION_CHARS for other, names in others
    ):
        return []
    return [
        f"the values in {', '.join(files)} may have been overwritten since revision {number}, and are not rolled "
        "back. To restore them, put the earlier values in the project's files and deploy it again"
    ]


def _references(spec: Object) -> Iterator[tuple[str, Object, str]]:
    """Yield the kind of each object that a pod refers to, and the map and the field that hold its name."""
    sources = (source for each in spec.get("containers", ()) for source in each.get("envFrom", ()))
    variables = (entry.get("valueFrom", {}) for each in spec.get("containers", ()) for entry in each.get("env", ()))
    for each in (*sources, *variables, *spec.get("volumes", ())):
        for kind, source, field in (
            ("Secret", "secretRef", "name"),
            ("Secret", "secretKeyRef", "name"),
            ("Secret", "secret", "secretName"),
            ("ConfigMap", "configMap", "name"),
        ):
            if field in each.get(source, ()):
                yield kind, each[source], field


def _site_variables(revision: Revision) -> set[str]:
    variables = (each for container in revision.template["spec"]["containers"] for each in container.get("env", ()))
    return {each.get("value", "") for each in variables if each["name"].startswith(("SERVICE_URL_", "SERVICE_FQDN_"))}
