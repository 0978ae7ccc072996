"""Keep a workload's stored templates when an update differs from them only in defaults.

Releases differ in the defaults that they write into a template, and any template change replaces the pods. Without this
module, the first update after an upgrade would roll out a workload whose template the user has not changed.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.fields import change
from orchestr8.api.pods.defaults import default_pod, default_template, with_pod_only_defaults
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.api.workloads.jobs import CronJob
from orchestr8.api.workloads.replication_controller import PodTemplate
from orchestr8.api.workloads.stateful import StatefulSet, default_claim_templates


def keep_stored_templates(old: Any, new: Any) -> Any:
    """Return the defaulted object ``new`` with the templates of ``old`` wherever they are equivalent."""
    if isinstance(new, Pod):  # pod-level requests are immutable, and an earlier version defaulted fewer
        is_same = new.spec.resources is not None and new.spec.resources == default_pod(old).spec.resources
        return change(new, spec=change(new.spec, resources=old.spec.resources)) if is_same else new
    if isinstance(new, PodTemplate):
        return _keep_template(old, new)
    if isinstance(new, CronJob):
        job = _keep_template(old.spec.job_template.spec, new.spec.job_template.spec)
        return change(new, spec=change(new.spec, job_template=change(new.spec.job_template, spec=job)))
    if not isinstance(getattr(getattr(new, "spec", None), "template", None), PodTemplateSpec):
        return new
    spec = _keep_template(old.spec, new.spec)
    if isinstance(new, StatefulSet) and spec.volume_claim_templates == default_claim_templates(old.spec):
        spec = change(spec, volume_claim_templates=old.spec.volume_claim_templates)
    return change(new, spec=spec)


def _keep_template(old: Any, new: Any) -> Any:
    if new.template == old.template:
        return new
    # Earlier versions also applied the pod-only defaults to templates.
    legacy_template = change(new.template, spec=with_pod_only_defaults(new.template.spec))
    return change(new, template=old.template) if default_template(old.template) == legacy_template else new
