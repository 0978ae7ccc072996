"""Start a release for each new commit of a source that follows an application's branch, and record the outcomes.

The source only asks the server for the branch's commit. The release fetches it (master/applications/checkout.py).
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Sequence
from shlex import quote

import msgspec
import trio
from msgspec.structs import replace

from orchestr8.api.application import ComposeOptions
from orchestr8.api.operation import RELEASE, STORED_KIND, Operation, ReleaseParameters
from orchestr8.applications.git_release import DEFAULT_PREVIEWS, FollowRequest, GitBuild, without_options
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import Expired, Orchestr8Error, TooManyRequests
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import deployment_operations
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.route import cancel_step, new_operation, operation_spec
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sources import record
from orchestr8.master.sources.followed import is_deployed, is_project
from orchestr8.master.sources.holds import is_repeat
from orchestr8.master.sources.record import Source, SourceFailure
from orchestr8.master.sources.release_history import with_outcomes, with_release
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.command import Key
from orchestr8.store.view import View

_RECHECK_SECONDS = 30.0


class GitCheckout(msgspec.Struct, frozen=True, kw_only=True):
    """A commit to build. The Secrets of ``spec`` and ``build`` are in ``secrets_namespace``.

    With ``repeats_command``, the release command runs even if the application does not change. With ``is_repeat``, the
    commit may be held back (holds.py). The version that runs is then built again only if it ``has_new_build`` options.
    The commit ``is_chosen`` if the source's owner has started the application with it (pushed_uses.py).
    """

    spec: SourceSpec
    commit: str
    build: GitBuild
    secrets_namespace: str
    compose: ComposeOptions | None = None
    no_cache: bool = False
    repeats_command: bool = False
    is_repeat: bool = False
    has_new_build: bool = False
    is_chosen: bool = False


def commit_release(
    deps: FeatureDeps, view: View, requester: Identity, request: ReleaseRequest, checkout: GitCheckout
) -> tuple[Operation, TransactionStep]:
    """Return a release of a commit into the application's namespace, and the step that starts it.

    The step also cancels the application's releases of earlier commits, unless they have committed. Raises NotFound,
    Conflict and TooManyRequests.
    """
    namespace, name = request.application.namespace, request.application.name
    sealed_request, sealed_checkout = (conceal(view, each, deps.names.uid()) for each in (request, checkout))
    spec = operation_spec(RELEASE, f"deployment/{name}", ReleaseParameters(sealed_request, "", sealed_checkout))
    operation = new_operation(deps, view, requester, namespace, spec)
    start = TransactionStep((unchanged(operation.obj),), (put(operation.obj),))
    return operation, combined_step(start, cancel_pushes_step(view, namespace, name))


def cancel_pushes_step(view: View, namespace: str, name: str) -> TransactionStep:
    earlier = deployment_operations(view, RELEASE, namespace, name)
    outdated = (each for each in earlier if each.spec.parameters.get("checkout") and not each.status.committed)
    return combined_step(*filter(None, (cancel_step(each, view) for each in outdated)))


async def release_if_new(deps: FeatureDeps, source: Source, commit: str) -> None:
    """Start a release unless the latest one was for this commit and request. Raises SourceFailure."""

    def start(view: View) -> TransactionStep | None:
        current = record.read(view, source.key)
        if current is None or current.id != source.id:
            return None
        current = with_outcomes(view, current)
        assert current.application is not None
        followed = current.application
        has_tried_options = any(each.generation >= followed.options_generation for each in followed.releases)
        if followed.is_paused and (has_tried_options or not followed.has_new_options):
            return None
        if any((each.commit, each.generation) == (commit, followed.generation) for each in followed.releases[:1]):
            return None
        options = reveal(view, followed.options, FollowRequest)
        if not followed.has_new_options:
            _require_deployment(view, current)
            plain = without_options(options.release, is_project=is_project(view, source.namespace, source.name))
            options = replace(options, release=plain, no_cache=False)
        elif has_tried_options:
            options = replace(options, release=replace(options.release, ignore_rehearsal=False))
        last_generation = max([followed.options_generation, *(each.generation for each in followed.releases)])
        is_asked = followed.generation > last_generation  # `source sync` or --again has raised it
        repeats = not is_asked and is_repeat(followed, commit, ignores_rehearsal=options.release.ignore_rehearsal)
        checkout = GitCheckout(
            spec=current.spec,
            commit=commit,
            build=options.build,
            compose=options.compose,
            secrets_namespace=current.namespace,
            no_cache=options.no_cache,
            repeats_command=is_asked,
            is_repeat=repeats,
            has_new_build=followed.has_new_build,
            is_chosen=_is_chosen(view, current, commit),
        )
        operation, step = commit_release(deps, view, current.owner.identity, options.release, checkout)
        return combined_step(step, write_step(deps, view, with_release(current, commit, operation, is_repeat=repeats)))

    try:
        await propose_steps(deps, start)
    except TooManyRequests as error:
        raise SourceFailure(error.message, f"orchestr8 get operations -n {source.namespace}") from error


def _is_chosen(view: View, source: Source, commit: str) -> bool:
    """A command that only changes an option does not approve of what others have pushed since the first release."""
    followed = source.application
    assert followed is not None
    is_first = followed.released is None or not is_deployed(view, source.namespace, source.name)
    tried = {each.commit for each in followed.releases if each.generation >= followed.options_generation}
    return is_first and followed.has_new_options and tried <= {commit}


async def record_branches(
    deps: FeatureDeps, source: Source, list_branches: Callable[[Sequence[str]], Awaitable[dict[str, str]]]
) -> None:
    """Record which branches get a preview. Raises SourceFailure, which changes nothing, if the server fails."""
    assert source.application is not None
    options = reveal(deps.store.view(), source.application.options, FollowRequest)
    found = await list_branches(options.preview_patterns) if options.previews else {}

    def write(view: View) -> TransactionStep | None:
        current = record.read(view, source.key)
        if current is None or current.id != source.id or (followed := current.application) is None:
            return None
        ranked = sorted(found, key=lambda name: (name not in followed.branches, name))  # a preview keeps its place
        branches = {name: found[name] for name in sorted(ranked[: options.max_previews or DEFAULT_PREVIEWS])}
        changed = replace(followed, branches=branches, excess_branches=len(found) - len(branches))
        return write_step(deps, view, replace(current, application=changed)) if changed != followed else None

    await propose_steps(deps, write)


async def record_outcomes(deps: FeatureDeps) -> None:
    """Copy the outcome of each release to its source, which outlives the operation. Runs until cancelled."""
    while True:
        view = deps.store.view()
        for source in record.all_sources(view):
            if (changed := with_outcomes(view, source)) != source:
                with contextlib.suppress(Orchestr8Error):  # a later change or the timeout retries
                    await deps.store.propose(record.write(view, changed, deps.names.uid()))
        with trio.move_on_after(_RECHECK_SECONDS), contextlib.suppress(Expired):
            async with deps.store.watch(view.revision, Key(STORED_KIND, "", "")) as changes:
                await anext(changes)


def _require_deployment(view: View, source: Source) -> None:
    """Without its workloads, a release would recreate the application without its host name and volume."""
    if not is_deployed(view, source.namespace, source.name):
        released = source.application.released if source.application is not None else None
        kind = "project" if released is not None and released.project_images else "deployment"
        raise SourceFailure(
            f"{kind} {source.name} was deleted, so new commits are not released",
            f"orchestr8 source remove {quote(source.name)} -n {source.namespace}  # or deploy the URL again with all "
            "options",
        )


def write_step(deps: FeatureDeps, view: View, source: Source) -> TransactionStep:
    txn = record.write(view, source, deps.names.uid())
    return TransactionStep(txn.compares, txn.writes)


def combined_step(*steps: TransactionStep) -> TransactionStep:
    return TransactionStep(
        tuple(each for step in steps for each in step.compares), tuple(each for step in steps for each in step.writes)
    )
