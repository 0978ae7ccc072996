"""Fetch the commit of a release, and upload it to a node as `deploy` uploads a directory."""

from __future__ import annotations

import base64
import contextlib
from pathlib import Path

import msgspec
import trio
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import DETAILS, REQUESTED_AT, BuildParams, ImageDetails
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.operation import NOTE
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.build_objects import build_inputs_digest
from orchestr8.applications.build_placement import CannotBuild, choose_architecture, choose_node
from orchestr8.applications.objects import Document
from orchestr8.applications.project_request import PendingBuild
from orchestr8.applications.release_request import CHANGE_CAUSE_CHARS, ReleaseRequest
from orchestr8.errors import Unavailable
from orchestr8.master.applications.build import reuse_image
from orchestr8.master.applications.pods import loaded_on, ready_nodes
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.builds.ownership import usable_images
from orchestr8.master.builds.permission import check_may_build, check_untrusted_build
from orchestr8.master.clones.record import find_production
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.master.sources.git import ServerFailure, fetched_commit
from orchestr8.master.sources.reader import guard_for
from orchestr8.master.sources.record import SourceFailure, application_remedy
from orchestr8.master.sources.render.build_context import ARCHIVE, PackedContext
from orchestr8.master.sources.rendering import pack_commit
from orchestr8.rpc.methods.workers import IMAGE_CONTEXT_PUT, ContextParams
from orchestr8.util.build_queue import BuildQueue, QueueLimits

# A temporary directory may be in memory, and the master's unit has 2 GiB.
_FETCHES = BuildQueue(QueueLimits(total=2, previews=2, previews_of_namespace=1))
_MESSAGE_BYTES = 256 * limits.KIB
_UPLOAD_SECONDS = 600.0


async def with_checkout(session: ReleaseSession, checkout: GitCheckout) -> ReleaseRequest:
    """Return the session's request with its image's name and its build. Raises OperationFailed and Unavailable."""
    check_may_build(session.run.requester, session.view, session.namespace)
    try:
        session.run.progress.step("waiting for other fetches")
        with _FETCHES.join(session.namespace, find_production(session.view, session.namespace)) as fetch:
            await _FETCHES.wait_for_start(fetch)
            return await _fetch_and_upload(session, checkout)
    except ServerFailure as failure:
        raise Unavailable(failure.cause) from failure
    except SourceFailure as failure:
        raise OperationFailed(failure.cause, application_remedy(failure.remedy)) from failure
    except CannotBuild as error:
        raise Unavailable(error.message) from error  # the node may be restarting


async def _fetch_and_upload(session: ReleaseSession, checkout: GitCheckout) -> ReleaseRequest:
    run, deps, build = session.run, session.deps, checkout.build
    credentials = await _read_secret(session, checkout, checkout.spec.secret) if checkout.spec.secret else {}
    secrets = await _read_build_secrets(session, checkout)
    guard = guard_for(deps, run.requester, (deps.cluster_cidr, deps.service_cidr))
    run.progress.step(f"fetching commit {checkout.commit[:7]}")
    async with fetched_commit(checkout.spec, credentials, guard, checkout.commit) as (directory, commit, subject):
        cause = f"{commit[:7]} {subject}"[:CHANGE_CAUSE_CHARS]
        run.print(NOTE, f"Releasing commit {cause}")
        await run.write(change_cause=cause)
        earlier, nodes = _earlier_builds(session), [codec.to_builtins(each) for each in session.view.list(Node)]
        architecture = _choose_architecture(session, nodes, earlier)
        packed = await pack_commit(directory, commit, checkout.spec.path, build, architecture)
        name, source = _name_image(session, checkout, packed, earlier)
        needs = "use build secrets" if secrets else packed.rewrite and f"build {packed.rewrite}"
        previous = earlier[0].spec.source or "" if earlier else ""
        if not (node := source):
            node = choose_node(nodes, architecture, previous, needs, is_untrusted=True)["metadata"]["name"]
            check_untrusted_build(session.view, session.namespace, node)
            run.print(NOTE, f"Building {session.name} on {node} ({architecture})")
            await _upload(session, node, directory / ARCHIVE, packed)
        else:
            await reuse_image(session, name)
    params = BuildParams(
        pod_uid="",
        context=packed.digest,
        dockerfile=packed.dockerfile,
        args=(build.args or {}) | packed.commit_args,
        target=build.target or "",
        no_cache=checkout.no_cache,
        secrets=secrets,
    )
    app = replace(session.request.application, image=name, architecture=architecture, is_image_loaded=True)
    pending = PendingBuild(node, params)
    return replace(session.request, application=app, details=packed.details, build=pending, change_cause=cause)


async def _read_secret(session: ReleaseSession, checkout: GitCheckout, name: str) -> dict[str, bytes]:
    secret = await session.client.find(session.client.target("v1", "Secret", checkout.secrets_namespace, name))
    if secret is None:
        hint = f"orchestr8 create secret generic {name} -n {checkout.secrets_namespace} --from-file KEY=FILE"
        raise OperationFailed(f"secret {name} does not exist in namespace {checkout.secrets_namespace}", hint)
    return {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}


async def _read_build_secrets(session: ReleaseSession, checkout: GitCheckout) -> dict[str, bytes]:
    values: dict[str, bytes] = {}
    for id_, each in (checkout.build.secrets or {}).items():
        if (value := (await _read_secret(session, checkout, each.secret)).get(each.key)) is None:
            raise OperationFailed(f"secret {each.secret} has no key {each.key}", "add key=KEY to --build-secret")
        values[id_] = value
        if sum(map(len, values.values())) > limits.BUILD_SECRETS_BYTES:
            raise OperationFailed(f"the build secrets exceed {limits.BUILD_SECRETS_BYTES >> 10} KiB")
    return values


def _name_prefix(session: ReleaseSession) -> str:
    return f"localhost/{session.namespace}/{session.name}:"


def _earlier_builds(session: ReleaseSession) -> list[LoadedImage]:
    """Return the application's built images, newest first."""
    built = (each for each in usable_images(session.view, session.namespace) if DETAILS in each.metadata.annotations)
    own = (each for each in built if each.spec.names[0].startswith(_name_prefix(session)))
    return sorted(own, key=lambda each: each.metadata.annotations.get(REQUESTED_AT, ""), reverse=True)


def _choose_architecture(session: ReleaseSession, nodes: list[Document], earlier: list[LoadedImage]) -> str:
    """Build for the architecture in use, because a volume ties the pod to its node."""
    deployment = session.view.get(Deployment, session.namespace, session.name)
    if deployment is not None and (pinned := deployment.spec.template.spec.node_selector.get(ARCHITECTURE_LABEL)):
        return pinned
    details = (msgspec.json.decode(each.metadata.annotations[DETAILS], type=ImageDetails) for each in earlier)
    return choose_architecture(nodes, next((each.architecture for each in details), ""))


def _name_image(
    session: ReleaseSession, checkout: GitCheckout, packed: PackedContext, earlier: list[LoadedImage]
) -> tuple[str, str]:
    """Return the image's name, and a node that already has the image or "". A name never changes its content."""
    build, view = checkout.build, session.view
    usable = usable_images(view, session.namespace)
    bases = (each for each in usable if set(packed.base_images) & set(each.spec.normalized_names))
    name = _name_prefix(session) + build_inputs_digest(
        packed.files_digest,
        packed.dockerfile,
        base_digests=[each.spec.blobs[0].digest for each in bases],
        args=(build.args or {}) | packed.commit_args,
        target=build.target or "",
        architecture=packed.details.architecture,
        secret_ids=build.secrets or (),
        is_rewritten=bool(packed.rewrite),
    )
    same = next((each for each in earlier if each.spec.names[0].startswith(name)), None)
    if same is None:
        return name, ""
    if not checkout.no_cache and (holders := loaded_on(same) & ready_nodes(view)):
        return same.spec.names[0], min(holders)
    return f"{name}-{int(session.deps.clock.now().timestamp() * 1000):x}", ""


async def _upload(session: ReleaseSession, node: str, archive: Path, packed: PackedContext) -> None:
    session.run.progress.step(f"sending the files to {node}")
    params = ContextParams(digest=packed.digest, size_bytes=packed.size_bytes, namespace=session.namespace)
    with trio.move_on_after(_UPLOAD_SECONDS), contextlib.suppress(trio.EndOfChannel):
        async with (
            await trio.open_file(archive, "rb") as file,
            IMAGE_CONTEXT_PUT.open_on(session.deps.sessions, node, params) as stream,
        ):
            with contextlib.suppress(trio.BrokenResourceError):  # the node has refused; its response has the reason
                while chunk := await file.read(_MESSAGE_BYTES):
                    await stream.send(chunk)
                await stream.send_eof()
            if (await stream.receive()).complete:
                return
    raise Unavailable(f"node {node} did not receive all files of the build")
