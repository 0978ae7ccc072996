"""Validate the backup annotations of claims and of the templates that claims are created from.

The masters run a claim's backup command in its pod, so only a user who may exec in the namespace may choose it.
Controllers copy a template's annotations without admission, which is why templates are checked too.
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.api.access.rules import Attributes
from orchestr8.api.storage.backup_policy import COMMAND, CONTAINER, check_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Forbidden
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.authorization import is_allowed


def check_backup_policies(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Invalid for an invalid annotation, or Forbidden if the user may not choose the backup command."""
    errors = FieldErrors()
    before = _claim_annotations(request.old)
    for place, new in _claim_annotations(request.new).items():
        old, path = before.get(place, {}), place[0]
        check_policy(errors, old, new, path)
        if COMMAND in new and any(new.get(key) != old.get(key) for key in (COMMAND, CONTAINER)):
            _check_may_exec(request, path)
    spec = request.pod_spec
    for volume in spec.volumes if spec is not None else ():
        template = volume.ephemeral.volume_claim_template if volume.ephemeral is not None else None
        if template is not None and template.metadata is not None and request.spec_changed:
            path = f"volumes[{volume.name}].ephemeral.volumeClaimTemplate.metadata"
            check_policy(errors, {}, template.metadata.annotations, path)
            if COMMAND in template.metadata.annotations:
                errors.forbidden(
                    f"{path}.annotations[{COMMAND}]",
                    "an ephemeral volume cannot have a backup command: use a PersistentVolumeClaim",
                )
    if errors.causes:
        raise_invalid(request.target, request.name, errors.causes)
    return ()


def _claim_annotations(obj: object) -> dict[tuple[str, str], Mapping[str, str]]:
    """Return the annotations of each claim that the object describes, by the path of its metadata and its name."""
    if isinstance(obj, PersistentVolumeClaim):
        return {("metadata", ""): obj.metadata.annotations}
    if isinstance(obj, StatefulSet):
        return {
            (f"spec.volumeClaimTemplates[{index}].metadata", each.metadata.name): each.metadata.annotations
            for index, each in enumerate(obj.spec.volume_claim_templates)
        }
    return {}


def _check_may_exec(request: AdmissionRequest, path: str) -> None:
    identity, namespace = request.context.identity, request.target.namespace
    wanted = Attributes(verb="create", group="", resource="pods", subresource="exec", namespace=namespace)
    if not is_allowed(identity, wanted, request.view):
        raise Forbidden(
            f'{request.target.resource} "{request.name}" is forbidden: {path}.annotations[{COMMAND}] runs a command in '
            f'a pod, and user "{identity.user}" cannot create pods/exec in namespace "{namespace}": ask for that '
            "permission, or leave the command and its container unchanged"
        )
