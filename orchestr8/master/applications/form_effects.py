"""Say what a plan creates, replaces, stops and takes offline, and which neighbours it affects. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.application import ApplicationSpec
from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import APPLICATION, DATABASE, Ref, Scope
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.form import PlannedEffect
from orchestr8.applications.objects import normalize_host
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey
from orchestr8.applications.release_request import release_command_of
from orchestr8.applications.update import CLAIM
from orchestr8.master.applications.followers import outdated_followers
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.state.boundaries import boundaries_in

_NOUNS = {CLAIM: "The volume", "CronJob": "The cron job", "Job": "The job"}


def plan_effects(seen: ObservedApplication, checked: CheckedPlan) -> Iterator[PlannedEffect]:
    plan = checked.plan
    for key in checked.results:
        if key[0] in (*WORKLOAD_KINDS, *_NOUNS):
            yield from _object_effects(checked, key)
    if main := checked.results.get(plan.main_key):
        others = [codec.to_builtins(each) for each in seen.followers]
        removed = {(each.kind, each.name) for each in plan.leftovers}
        for key in ((each["kind"], each["metadata"]["name"]) for each in outdated_followers(others, main)):
            if key not in checked.results and key not in removed:
                yield PlannedEffect("replace", f"{_title(key)} gets the new image and variables too.")
        before = release_command_of(plan.live.get(plan.main_key))
        if (command := release_command_of(main)) and (command != before or checked.changes_pods(plan.main_key)):
            yield PlannedEffect("change", "The release command runs first. Nothing is replaced if it fails.")
    for each in (*plan.replaced, *plan.leftovers):
        if (key := (each.kind, each.name)) not in checked.results and each.kind in (*WORKLOAD_KINDS, *_NOUNS):
            yield PlannedEffect("delete", f"{_title(key)} stops, and is deleted.")
    yield from _neighbours(seen, checked)


def spec_effects(seen: ObservedApplication, before: ApplicationSpec, after: ApplicationSpec) -> Iterator[PlannedEffect]:
    """Yield the effects that are known without a plan, which a branch lacks until its commit is built."""
    old, new = ([normalize_host(host) for host in (*each.hosts, *each.redirects)] for each in (before, after))
    yield from (PlannedEffect("offline", f"{each} is no longer served.") for each in old if each not in new)
    yield from (PlannedEffect("create", f"{each} is served over HTTPS.") for each in new if each not in old)
    for volume in before.volumes:
        if all(volume.path != each.path and volume.name != each.name for each in after.volumes):
            yield PlannedEffect("offline", f"The files in {volume.path} are no longer mounted. Their volume is kept.")
    used, boundaries = set(after.databases.values()), boundaries_in(seen.view, seen.namespace)
    for name in sorted(set(before.databases.values()) - used):
        yield PlannedEffect("offline", f"The database {name} is no longer used. It keeps running, with its data.")
    for name in sorted(used):
        users = boundaries.other_users(Ref("Secret", name), Scope(APPLICATION, seen.name))
        if names := [_name_of(each) for each in users if each != Scope(DATABASE, name)]:
            yield PlannedEffect("neighbour", f"The database {name} is shared with {', '.join(names)}.")
    if before.source.git and not after.source.git:
        yield PlannedEffect("stop", "The branch is no longer followed.")
    if before.previews and not after.previews:
        yield PlannedEffect("delete", "The previews are deleted, with their data.")
    for operation in seen.unfinished[-1:]:
        text = f"This change waits for {operation.name}, and replaces that release if it is failing."
        yield PlannedEffect("wait", text)


def _object_effects(checked: CheckedPlan, key: ObjectKey) -> Iterator[PlannedEffect]:
    action, title = checked.action(key), _title(key)
    if DATABASE_LABEL in checked.results[key]["metadata"].get("labels", {}) and key[0] != CLAIM:
        title = f"The database {key[1]}"
    if action == "create":
        filled = ", with its earlier data" if key[0] == CLAIM and key[1] in checked.restored else ""
        yield PlannedEffect("create", f"{title} is created{filled}.")
    elif action == "recreate":
        yield PlannedEffect("replace", f"{title} runs again.")
    elif action == "update" and key[0] not in WORKLOAD_KINDS:
        yield PlannedEffect("change", f"{title} changes.")
    elif action == "update":
        workload, before = checked.workload(key), checked.plan.live[key]["spec"].get("replicas")
        replicas = workload.spec.replicas if isinstance(workload, Deployment) else before
        if replicas == 0 and before:
            yield PlannedEffect("stop", f"{title} stops.")
        elif replicas != before:
            yield PlannedEffect("change", f"{title} goes from {before} to {replicas} pods.")
        if replicas != 0 and checked.changes_pods(key):
            if checked.results[key]["spec"].get("strategy", {}).get("type") == "Recreate":
                yield PlannedEffect("stop", f"{title} stops, and starts again with the change.")
            else:
                yield PlannedEffect("replace", f"{title} gets new pods. The old ones stop once those are ready.")


def _neighbours(seen: ObservedApplication, checked: CheckedPlan) -> Iterator[PlannedEffect]:
    boundaries, plan = boundaries_in(seen.view, seen.namespace), checked.plan
    changed = [key for key in checked.results if checked.action(key) in ("update", "recreate")]
    for key in dict.fromkeys([*changed, *((each.kind, each.name) for each in plan.leftovers)]):
        if users := boundaries.other_users(Ref(*key), Scope(APPLICATION, seen.name)):
            yield PlannedEffect("neighbour", f"{key[0]} {key[1]} is also used by {', '.join(map(_name_of, users))}.")


def _title(key: ObjectKey) -> str:
    return f"{_NOUNS.get(key[0], key[0])} {key[1]}"


def _name_of(scope: Scope) -> str:
    return scope.name if scope.kind == APPLICATION else f"{scope.kind} {scope.name}"
