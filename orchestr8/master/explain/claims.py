"""Explain the state of a claim: where its data is, whether it is available, and how it is backed up. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from shlex import quote
from typing import Any

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.errors import NotFound
from orchestr8.master.status.problems.workloads import pending_claims
from orchestr8.master.storage.health.availability import unavailable_data
from orchestr8.master.storage.health.backups import backup_problem, claimed_volumes, describe_backup
from orchestr8.master.storage.health.deleted_claims import EarlierData, deletion_problem, termination_problem
from orchestr8.master.storage.health.growth import growth_problem
from orchestr8.master.storage.health.layout import layout_warning
from orchestr8.master.storage.health.replication import replication_warning
from orchestr8.master.storage.health.restore_points import restore_point_warning
from orchestr8.master.volume_rules.volume_backups import NO_TARGET, backup_health
from orchestr8.problems import Problem, ProblemSubject, problem_json
from orchestr8.store.view import View


def explain_claim(
    view: View,
    namespace: str,
    name: str,
    now: dt.datetime,
    warnings: Sequence[Problem] = (),
    earlier: Sequence[EarlierData] = (),
) -> dict[str, Any]:
    """Return the response of `orchestr8 why pvc/NAME`. Raises NotFound.

    ``warnings`` are the claim's problems that the state does not show. ``earlier`` is the data of earlier claims.
    """
    claim = view.get(PersistentVolumeClaim, namespace, name)
    if claim is None:
        if (problem := deletion_problem(namespace, name, earlier)) is None:
            raise NotFound(f'persistentvolumeclaim "{name}" not found in namespace "{namespace}"')
        text = (
            f"Claim {name}: {problem.cause}\nnext:  {problem.remedy}{_describe_earlier(namespace, name, earlier[1:])}"
        )
        return {"text": text, "backup": None, "problem": problem_json(problem.id, problem)}
    claimed, health = claimed_volumes(view).get((namespace, name)), None
    if claimed is None:
        subject = ProblemSubject("persistentvolumeclaim", namespace, name)
        problem = next((each for each in pending_claims(view, now) if each.subject == subject), None)
        text = f"Claim {name} has no volume yet. A volume is usually provisioned when a pod first uses the claim."
        if claim.status.phase == "Bound":
            text = f"Claim {name} is bound to volume {claim.spec.volume_name}, which orchestr8 does not back up."
        elif (wanted := claim.spec.storage_class_name) and view.stored("StorageClass", "", wanted) is None:
            text = f"Claim {name} has no volume, and its StorageClass {wanted} does not exist."
            text += "\nnext:  orchestr8 get storageclasses  # create that class, or re-create the claim with another"
    else:
        health, unavailable = backup_health(view, claimed.volume, now), unavailable_data(view, claimed, now)
        problem = unavailable.problem if unavailable is not None else replication_warning(view, claimed, now)
        problem = problem or growth_problem(view, claimed, now) or backup_problem(claimed, health, now)
        warnings = (
            *warnings,
            *filter(None, (layout_warning(view, claimed), restore_point_warning(view, claimed, now))),
        )
        text = f"Claim {name} keeps its data {_location(claimed.volume)} and has {describe_backup(health, now)}."
        if health.state == NO_TARGET:
            text += "\nnext:  orchestr8 backup target set --help"
    if (termination := termination_problem(view, claim)) is not None:
        problem, warnings = termination, (*filter(None, [problem]), *warnings)
    if problem is not None:
        text = f"Claim {name}: {problem.cause}\nnext:  {problem.remedy}"
    text += "".join(f"\nwarning: {each.cause}\nnext:  {each.remedy}" for each in warnings)
    text += _describe_earlier(namespace, name, earlier)
    problem = problem or next(iter(warnings), None)
    return {"text": text, "backup": health, "problem": problem_json(problem.id, problem) if problem else None}


def _describe_earlier(namespace: str, name: str, earlier: Sequence[EarlierData]) -> str:
    lines = [f"\nThe data of an earlier claim with this name is in {each.description}." for each in earlier]
    if source := next((each.source for each in earlier if each.source), ""):
        lines.append(f"\nTo restore it: orchestr8 volume restore {quote(name)} -n {namespace} --from {quote(source)}")
    return "".join(lines)


def _location(volume: PersistentVolume) -> str:
    if (export := volume_export(volume)) is not None:
        return f"on {export.address}"
    if (replicated := as_replicated(volume)) is not None:
        copies = [
            f"{node} (primary)" if node == replicated.record.primary else node for node in replicated.record.nodes
        ]
        return f"on {' and '.join(copies) or node_of(volume)}, is {replicated.describe()},"
    return f"with CSI driver {volume.spec.csi['driver']}" if volume.spec.csi else f"on node {node_of(volume)}"
