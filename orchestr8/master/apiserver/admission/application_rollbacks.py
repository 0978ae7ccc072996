"""Keep an application's data and options in a rollback, and refuse a rollback that is known to break the site.

This is done here because kubectl, too, replaces a Deployment's annotations with those of the earlier ReplicaSet.
"""

from __future__ import annotations

from shlex import quote
from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.well_known import BROKEN_BY_MIGRATION
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL, annotations_of
from orchestr8.applications.rollback import (
    DEPLOY_OPTIONS,
    describe_kept_claims,
    keep_data,
    keep_deploy_options,
    rollback_warnings,
)
from orchestr8.errors import Conflict
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_OPERATION, ACTING_RELEASE, check_no_release
from orchestr8.master.apiserver.admission.context import Admitted
from orchestr8.master.controllers.workloads.revisions import current_replica_set, revision_number
from orchestr8.store.view import View


def with_deploy_options(old: Any, new: Any, identity: Identity, view: View) -> Admitted:
    """Return the object of an update. If it is a rollback, warn about the options that it takes away."""
    if ACTING_RELEASE in identity.extra or not _is_application_rollback(old, new, view):
        return Admitted(new)
    restored, before = codec.to_builtins(new), codec.to_builtins(old)
    if ACTING_OPERATION not in identity.extra:  # later checks would no longer recognize the revision
        check_no_release(view, old.metadata.namespace, old.metadata.name)
    keep_data(restored, before)
    spec = codec.from_builtins("Deployment", restored).spec
    warnings = describe_kept_claims(codec.to_builtins(new), restored)
    if PROJECT_LABEL not in old.metadata.labels:
        keep_deploy_options(restored, before)
        warnings += rollback_warnings(restored, before)
    return Admitted(with_metadata(change(new, spec=spec), annotations=annotations_of(restored)), tuple(warnings))


def check_suits_data(old: Any, new: Any, identity: Identity, view: View) -> None:
    """Raise Conflict for a rollback across a breaking migration. Operations restore the data, or check the site."""
    if not isinstance(old, Deployment) or new.spec.template == old.spec.template or ACTING_OPERATION in identity.extra:
        return
    sets = [each for each in view.owned_by(old.metadata) if isinstance(each, ReplicaSet)]
    for broken in (
        each for each in sets if each.metadata.annotations.get(BROKEN_BY_MIGRATION) == str(revision_number(each))
    ):
        if (wanted := current_replica_set(new, sets)) and revision_number(wanted) <= revision_number(broken):
            name = old.metadata.labels.get(PROJECT_LABEL, old.metadata.name)
            where = f"-n {old.metadata.namespace}"
            raise Conflict(
                f"a rehearsal has shown that revision {revision_number(broken)} fails on the migrated data. To go "
                f"back with the data, choose a time from `orchestr8 rollback app/{quote(name)} {where}`. To go back "
                "without it, first run "
                f"`orchestr8 annotate rs/{quote(broken.metadata.name)} {where} {BROKEN_BY_MIGRATION}-`"
            )


def _is_application_rollback(old: Any, new: Any, view: View) -> bool:
    if not isinstance(old, Deployment) or new.spec.template == old.spec.template:
        return False
    if old.metadata.labels.get(APPLICATION_LABEL) != old.metadata.name and PROJECT_LABEL not in old.metadata.labels:
        return False
    revision = current_replica_set(new, (each for each in view.owned_by(old.metadata) if isinstance(each, ReplicaSet)))
    return revision is not None and all(
        new.metadata.annotations.get(name) == revision.metadata.annotations.get(name) for name in DEPLOY_OPTIONS
    )
