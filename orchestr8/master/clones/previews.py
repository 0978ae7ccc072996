"""The leader's jobs that give each previewed branch a copy of the application, and release it there.

    Waiting -> Cloning -> Waiting -> Releasing -> Ready or Failed -> Releasing, after a push

The source records the branches (master/sources/branches.py), this module alone writes its ``previews``, and removal.py
deletes the copies. One transaction starts an operation and records it, so no leader starts one twice.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.operation import CLAIM, SUCCEEDED, Operation
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import UNDELETE
from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import APPLICATION, Scope
from orchestr8.applications.calls import recorded_calls
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.applications.git_release import FollowRequest, without_options
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.deps import ApiDeps, FeatureDeps
from orchestr8.master.clones.calls import describe_missing_calls
from orchestr8.master.clones.host_names import first_own_host
from orchestr8.master.clones.record import find_copy
from orchestr8.master.clones.request import CLONE, CloneParameters
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.route import new_operation, operation_spec
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sources import record
from orchestr8.master.sources.branches import GitCheckout, combined_step, commit_release, write_step
from orchestr8.master.sources.followed import is_deployed, is_project, served_hosts
from orchestr8.master.sources.record import BranchPreview, Source
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.concealment import reveal
from orchestr8.master.state.copy_records import PreviewOf
from orchestr8.master.storage.snapshots.sources import volume_of_claim
from orchestr8.store.view import View

WAITING, CLONING, RELEASING, READY, FAILED = "Waiting", "Cloning", "Releasing", "Ready", "Failed"
_SLUG_CHARS, _PREFIX_CHARS, _DIGEST_CHARS, _MESSAGE_CHARS = 30, 24, 6, 1_000
_CLONES_IN_NAMESPACE = 2  # this leaves turns for production's releases


def preview_jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    for source in record.all_sources(view):
        if (followed := source.application) is not None and (followed.branches or followed.previews):
            previews = _observed(view, source)
            due = tuple(_next_phase(view, source, each) for each in previews)
            if previews != followed.previews or any(due):
                yield LeaderJob((source.id, previews, due), partial(_advance, deps, source), source.namespace)


def preview_label(source: Source, branch: str) -> str:
    """Return a DNS label for any branch name. The digest keeps similar names apart, and keeps it from being `www`."""
    slug = re.sub("[^a-z0-9]+", "-", branch.lower())[:_SLUG_CHARS].strip("-") or "branch"
    return f"{slug}-{hashlib.sha256(f'{source.full_name}/{branch}'.encode()).hexdigest()[:_DIGEST_CHARS]}"


async def _advance(deps: FeatureDeps, listed: Source, job: StartedJob) -> None:
    def advance(view: View) -> TransactionStep | None:
        source = record.read(view, listed.key)
        if source is None or (followed := source.application) is None:
            return None
        previews, steps = list(_observed(view, source)), []
        for index, each in enumerate(previews):
            if phase := _next_phase(view, source, each):
                started = replace(each, phase=phase, commit=followed.branches[each.branch], message="")
                start = _start_clone if phase == CLONING else _start_release
                previews[index], step = start(deps, view, source, replace(started, generation=followed.generation))
                steps.append(step)
                break
        if tuple(previews) == followed.previews and not steps:
            return None
        changed = replace(source, application=replace(followed, previews=tuple(previews)))
        return combined_step(write_step(deps, view, changed), *steps)

    await propose_steps(deps, advance)


def _observed(view: View, source: Source) -> tuple[BranchPreview, ...]:
    """Return one entry for each branch, with the outcome of its operation."""
    assert source.application is not None
    known, prefix = {each.branch: each for each in source.application.previews}, source.namespace[:_PREFIX_CHARS]

    def entry(branch: str) -> BranchPreview:
        new = BranchPreview(branch=branch, namespace=f"{prefix}-{preview_label(source, branch)}", phase=WAITING)
        return known.get(branch, new)

    return tuple(_with_outcome(view, source, entry(branch)) for branch in source.application.branches)


def _with_outcome(view: View, source: Source, preview: BranchPreview) -> BranchPreview:
    copy, wanted = find_copy(view, preview.namespace), (source.namespace, PreviewOf(source.name, preview.branch))
    has_copy = copy is not None and copy.is_complete and (copy.source, copy.preview) == wanted
    preview = replace(preview, host=copy.host if copy is not None and has_copy else "")
    if preview.has_copy and not has_copy:  # it was deleted, to get fresh data
        return replace(preview, phase=WAITING, has_copy=False, message="")
    if preview.phase not in (CLONING, RELEASING):
        return replace(preview, has_copy=has_copy)
    is_clone = preview.phase == CLONING
    operation = find_operation(view, source.namespace if is_clone else preview.namespace, preview.operation)
    if operation is not None and not operation.is_finished:
        return preview
    if operation is not None and operation.status.phase == SUCCEEDED:
        return replace(preview, phase=WAITING if is_clone else READY, has_copy=has_copy)
    message = _failure(operation)[:_MESSAGE_CHARS]
    if not is_clone and operation is not None and operation.status.committed:  # its pods have run
        calls = _copied_part(view, source).calls
        if advice := describe_missing_calls(view, source.namespace, preview.namespace, source.name, calls):
            message += f". Also, {advice}, and then run `orchestr8 delete namespace {preview.namespace}`"
    return replace(preview, phase=FAILED, message=message, has_copy=has_copy)


def _copied_part(view: View, source: Source) -> CopiedPart:
    """A preview may be copied before the release that records new options has ended."""
    assert source.application is not None
    if source.application.has_new_options:
        given = reveal(view, source.application.options, FollowRequest).release.application.calls
        if given is not None:
            return CopiedPart(source.name, given)
    own = boundaries_in(view, source.namespace).of(Scope(APPLICATION, source.name)).workloads
    stored = filter(None, (view.stored(kind, source.namespace, name) for kind, name in own))
    return CopiedPart(source.name, recorded_calls(codec.to_builtins(each.obj) for each in stored))


def _failure(operation: Operation | None) -> str:
    if operation is None:
        return "its operation was deleted"
    hint = operation.status.error.hint if operation.status.error is not None else ""
    return operation.status.message + (f". Next: {hint}" if hint else "")


def _next_phase(view: View, source: Source, preview: BranchPreview) -> str:
    """Return the phase whose operation should start now, or ""."""
    followed = source.application
    assert followed is not None
    is_retried = preview.phase == FAILED and preview.generation != followed.generation
    is_due = preview.phase == WAITING or is_retried or preview.commit != followed.branches[preview.branch]
    if not is_due or preview.phase == CLONING or source.status.stopped:
        return ""
    if preview.has_copy:
        return RELEASING
    namespace = view.get(Namespace, "", preview.namespace)
    is_terminating = namespace is not None and namespace.metadata.deletion_timestamp is not None
    clones = (each.spec.parameters for each in unfinished_requests(view, source.namespace) if each.spec.type == CLONE)
    cloning = [each["preview"]["application"] for each in clones if each.get("preview")]
    is_busy = source.name in cloning or len(cloning) >= _CLONES_IN_NAMESPACE
    has_original = followed.released is not None and is_deployed(view, source.namespace, source.name)
    is_possible = has_original and not is_terminating and not is_busy
    return CLONING if is_possible and not _awaits_data(view, source) else ""


def _awaits_data(view: View, source: Source) -> bool:
    """Return whether a claim's data is on its way from a backup or the trash. A clone would fail, or start empty."""
    namespace = source.namespace
    members = _copied_part(view, source).members(boundaries_in(view, namespace))
    for claim in (
        each for each in view.list(PersistentVolumeClaim, namespace) if (CLAIM, each.metadata.name) in members
    ):
        volume = volume_of_claim(view, namespace, claim.metadata.name)
        if isinstance(volume, str):
            if UNDELETE in claim.metadata.annotations:
                return True
        elif RESTORE_PENDING in volume.metadata.annotations:
            return True
    return False


def _start_clone(
    deps: FeatureDeps, view: View, source: Source, preview: BranchPreview
) -> tuple[BranchPreview, TransactionStep]:
    main_host = first_own_host(view, source.namespace, served_hosts(view, source.namespace, source.name))
    host = main_host and f"{preview_label(source, preview.branch)}.{main_host}"
    parameters = CloneParameters(
        copy=preview.namespace,
        host=host,
        main_host=main_host,
        part=_copied_part(view, source),
        preview=PreviewOf(source.name, preview.branch),
    )
    spec = operation_spec(CLONE, f"namespace/{preview.namespace}", parameters)
    operation = new_operation(deps, view, source.owner.identity, source.namespace, spec)
    step = TransactionStep((unchanged(operation.obj),), (put(operation.obj),))
    return replace(preview, operation=operation.name), step


def _start_release(
    deps: FeatureDeps, view: View, source: Source, preview: BranchPreview
) -> tuple[BranchPreview, TransactionStep]:
    assert source.application is not None
    options = reveal(view, source.application.options, FollowRequest)
    of_project = is_project(view, source.namespace, source.name)
    plain = without_options(options.release, is_project=of_project)
    request = replace(plain, application=replace(plain.application, namespace=preview.namespace), deleted_data="ignore")
    if not of_project and (original := view.get(Deployment, source.namespace, source.name)) is not None:
        request = replace(request, release_command=original.metadata.annotations.get(RELEASE_COMMAND, ""))
    checkout = GitCheckout(
        spec=source.spec,
        commit=preview.commit,
        build=options.build,
        compose=options.compose,
        secrets_namespace=source.namespace,
    )
    operation, step = commit_release(deps, view, source.owner.identity, request, checkout)
    return replace(preview, operation=operation.name), step
