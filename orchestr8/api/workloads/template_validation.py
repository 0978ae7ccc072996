"""Validation shared by all workloads: the pod template, its selector, and pod counts or percentages."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from orchestr8.api.machinery.selectors import from_object
from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.pod import EmptyDirVolumeSource, PodTemplateSpec, Volume
from orchestr8.api.pods.pod_validation import check_template
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector


def check_selector_update(errors: FieldErrors, old: Any, new: Any) -> None:
    """Check that a workload's selector is unchanged."""
    if old.spec.selector != new.spec.selector:
        errors.invalid("spec.selector", new.spec.selector, "field is immutable")


def check_selected_template(
    errors: FieldErrors, selector: LabelSelector | None, template: PodTemplateSpec, claimed: Iterable[str] = ()
) -> None:
    """Check a template and the selector of its pods.

    ``claimed`` holds the names of the volumes that each pod gets in addition to those in the template.
    """
    causes_before = len(errors.causes)
    if selector is None:
        errors.required("spec.selector")
    elif not selector.match_labels and not selector.match_expressions:
        errors.invalid("spec.selector", selector, "empty selector is invalid: it would select every pod")
    else:
        check_selector(errors, selector, "spec.selector")
        # An invalid selector has already been reported, and matches nothing.
        if len(errors.causes) == causes_before and not from_object(selector).matches(template.metadata.labels):
            errors.invalid(
                "spec.template.metadata.labels", template.metadata.labels, "`selector` does not match template `labels`"
            )
    existing = {volume.name for volume in template.spec.volumes}
    added = tuple(Volume(name=name, empty_dir=EmptyDirVolumeSource()) for name in claimed if name not in existing)
    spec = msgspec.structs.replace(template.spec, volumes=(*template.spec.volumes, *added))
    check_template(errors, msgspec.structs.replace(template, spec=spec), "spec.template")
    if template.spec.restart_policy not in (None, "Always"):
        errors.not_supported("spec.template.spec.restartPolicy", template.spec.restart_policy, ("Always",))
    if template.spec.active_deadline_seconds is not None:
        errors.forbidden("spec.template.spec.activeDeadlineSeconds", "activeDeadlineSeconds is not supported here")


def check_amount(errors: FieldErrors, amount: int | str | None, path: str, most_percent: int | None) -> None:
    if isinstance(amount, int):
        errors.at_least(path, amount, 0)
    elif amount is not None:
        if problem := syntax.percent(amount):
            errors.invalid(path, amount, problem)
        elif most_percent is not None and int(amount[:-1]) > most_percent:
            errors.invalid(path, amount, f"must not be greater than {most_percent}%")


def is_zero(amount: int | str | None) -> bool:
    return amount == 0 or (isinstance(amount, str) and amount.rstrip("%").strip("0") == "" and amount != "")
