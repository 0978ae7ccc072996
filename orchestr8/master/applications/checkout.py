"""Fetch the commit of a release, and upload it to a node as `deploy` uploads a directory."""

from __future__ import annotations

import base64
import contextlib
from functools import partial
from pathlib import Path
from shlex import quote

import msgspec
import trio
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.application import ComposeOptions
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import DETAILS, REQUESTED_AT, BuildParams, ImageDetails
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.operation import NOTE, WARNING
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.build_objects import build_inputs_digest
from orchestr8.applications.build_placement import CannotBuild, choose_architecture, choose_node
from orchestr8.applications.git_release import check_project_options, names_project
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import Document
from orchestr8.applications.procfile_options import ProcfileOptions, procfile_options
from orchestr8.applications.project_request import PendingBuild, ProjectRequest, ServiceBuild
from orchestr8.applications.release_request import CHANGE_CAUSE_CHARS, ReleaseRequest
from orchestr8.applications.starter.public_variables import public_arguments, public_prefixes
from orchestr8.applications.starter.stored_variables import StoredVariables
from orchestr8.errors import Unavailable
from orchestr8.master.applications.build import reuse_image
from orchestr8.master.applications.holds import choose_commit
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pods import loaded_on, ready_nodes
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.builds.ownership import usable_images
from orchestr8.master.builds.permission import check_may_build, check_untrusted_build, naming_key
from orchestr8.master.clones.record import find_copy, find_production
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources import record
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.master.sources.followed import check_same_kind, served_hosts
from orchestr8.master.sources.git import ServerFailure, fetched_commit
from orchestr8.master.sources.logins import read_protected_login
from orchestr8.master.sources.pushed_hosts import check_pushed_hosts
from orchestr8.master.sources.reader import guard_for
from orchestr8.master.sources.record import SourceFailure, application_remedy
from orchestr8.master.sources.render.build_context import ARCHIVE, PackedContext
from orchestr8.master.sources.render.project_messages import CommitBuild, ProjectInputs
from orchestr8.master.sources.rendering import load_commit_project, pack_commit
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.rpc.methods.workers import IMAGE_CONTEXT_PUT, ContextParams
from orchestr8.util.build_queue import BuildQueue, QueueLimits

# A temporary directory may be in memory, and the master's unit has 2 GiB.
_FETCHES = BuildQueue(QueueLimits(total=2, previews=2, previews_of_namespace=1))
_MESSAGE_BYTES = 256 * limits.KIB
_UPLOAD_SECONDS = 600.0


async def with_checkout(session: ReleaseSession, checkout: GitCheckout) -> ReleaseRequest:
    """Return the session's request with its image and build, or its project. Raises OperationFailed and Unavailable."""
    check_may_build(session.run.requester, session.view, session.namespace)
    if (chosen := await choose_commit(session, checkout)) is None:
        return session.request
    try:
        session.run.progress.step("waiting for other fetches")
        with _FETCHES.join(session.namespace, find_production(session.view, session.namespace)) as fetch:
            await _FETCHES.wait_for_start(fetch)
            return await _fetch_and_upload(session, chosen)
    except ServerFailure as failure:
        raise Unavailable(failure.cause) from failure
    except SourceFailure as failure:
        raise OperationFailed(failure.cause, application_remedy(failure.remedy)) from failure
    except CannotBuild as error:
        raise Unavailable(error.message) from error  # the node may be restarting


async def _fetch_and_upload(session: ReleaseSession, checkout: GitCheckout) -> ReleaseRequest:
    run, deps = session.run, session.deps
    credentials = read_protected_login(session.view, checkout.secrets_namespace, checkout.spec) or (
        await _read_secret(session, checkout, checkout.spec.secret) if checkout.spec.secret else {}
    )
    secrets = await _read_build_secrets(session, checkout)
    source = record.read(session.view, record.key_of(checkout.secrets_namespace, session.name))
    is_approved = source is not None and source.is_url_approved and source.spec.url == checkout.spec.url
    guard = guard_for(deps, run.requester, (deps.cluster_cidr, deps.service_cidr), is_url_approved=is_approved)
    run.progress.step(f"fetching commit {checkout.commit[:7]}")
    async with fetched_commit(checkout.spec, credentials, guard, checkout.commit) as (directory, commit, subject):
        cause = f"{commit[:7]} {subject}"[:CHANGE_CAUSE_CHARS]
        if not session.keeps_version:
            run.print(NOTE, f"Releasing commit {cause}")
            await run.write(change_cause=cause)
        request = replace(session.request, change_cause=cause)
        if not names_project(checkout.compose):
            build = CommitBuild(
                name=session.name,
                path=checkout.spec.path,
                options=checkout.build,
                secrets=secrets,
                no_cache=checkout.no_cache,
            )
            if (packed := await _pack(session, directory, commit, build)) is not None:
                check_same_kind(session.view, session.namespace, session.name, to_project=False)
                if packed.procfile:
                    session.procfile = _read_procfile(session, packed.procfile)
                    request = session.procfile.add_to(request)
                build = await _with_public_variables(session, build, packed.dockerfile)
                built = await _prepare_build(session, directory, build, packed)
                architecture = packed.details.architecture
                app = replace(request.application, image=built.image, architecture=architecture, is_image_loaded=True)
                return replace(request, application=app, details=built.details, build=built.pending)
        project = await _prepare_project(session, replace(checkout, commit=commit), directory, secrets)
        return replace(request, project=project)


async def _with_public_variables(session: ReleaseSession, build: CommitBuild, dockerfile: str) -> CommitBuild:
    if not (prefixes := public_prefixes(dockerfile)):
        return build
    stored = StoredVariables(session.request.application, await session.find("Deployment", session.name), prefixes)
    variables = stored.values({each: await session.find("Secret", each) for each in stored.secrets})
    arguments, warnings = public_arguments(dockerfile, variables, build.options.args or {})
    session.warn(*warnings)
    return replace(build, options=replace(build.options, args=arguments))


def _read_procfile(session: ReleaseSession, text: str) -> ProcfileOptions:
    """A copy gets no new worker, because production may have kept that worker out of its copies."""
    seen = ObservedApplication(session.view, session.namespace, session.name)
    options = procfile_options(text, partial(object_name, session.name), seen.spec.workers, seen.spec.release_command)
    if find_copy(session.view, session.namespace):
        return replace(options, workers=())
    for each in options.warnings:
        session.run.print(WARNING, each)
    return options


async def _prepare_project(
    session: ReleaseSession, checkout: GitCheckout, directory: Path, secrets: dict[str, bytes]
) -> ProjectRequest:
    view, namespace, app = session.view, session.namespace, session.request.application
    check_same_kind(view, namespace, app.name, to_project=True)
    check_project_options(app, checkout.build)
    if namespace == "kube-system":
        raise OperationFailed("a pushed Compose file could read the cluster's keys in kube-system", "choose another -n")
    hosts = {*served_hosts(view, namespace, app.name), *HostChange.of(app).served}
    is_copy = find_copy(view, namespace) is not None
    existing = ApplicationMembers(view, namespace, app.name).project  # such as my_shop for the application my-shop
    inputs = ProjectInputs(
        name=existing or app.name,
        path=checkout.spec.path,
        options=checkout.compose or ComposeOptions(),
        variables=(app.env_file or {}) | app.secret_env | app.env,
        build_secrets=secrets,
        has_host=bool(hosts) or is_copy,  # a copy publishes no port in any case
        is_new=not existing,
    )
    project = await load_commit_project(directory, checkout.commit, inputs)
    if not is_copy:
        check_pushed_hosts(session.view, namespace, (each for each in project.hosts if each not in hosts))
    session.warn(*project.warnings)
    builds = {}
    for service, each in project.builds.items():
        build = replace(each, no_cache=each.no_cache or checkout.no_cache)
        packed = await _pack(session, directory, checkout.commit, build)
        assert packed is not None  # the build names its Dockerfile
        builds[service] = await _prepare_build(session, directory, build, packed)
    return ProjectRequest(name=inputs.name, bundle=project.bundle, builds=builds, service=inputs.options.service)


async def _pack(session: ReleaseSession, directory: Path, commit: str, build: CommitBuild) -> PackedContext | None:
    architecture = build.architecture or _choose_architecture(session, build.name)
    return await pack_commit(directory, commit, build.path, build.options, architecture, tuple(build.secrets))


async def _prepare_build(
    session: ReleaseSession, directory: Path, build: CommitBuild, packed: PackedContext
) -> ServiceBuild:
    """Upload the packed context, unless a node already has the image."""
    earlier, architecture = _earlier_builds(session, build.name), packed.details.architecture
    name, node = _name_image(session, build, packed, earlier)
    if node:
        await reuse_image(session, name)
    else:
        previous = earlier[0].spec.source or "" if earlier else ""
        node = as_type(Node, choose_node(_nodes(session), architecture, previous, is_untrusted=True)).metadata.name
        check_untrusted_build(session.view, session.namespace, node)
        session.run.print(NOTE, f"Building {build.name} on {node} ({architecture})")
        await _upload(session, node, directory / ARCHIVE, packed)
    params = BuildParams(
        pod_uid="",
        context=packed.digest,
        dockerfile=packed.dockerfile,
        args=(build.options.args or {}) | packed.commit_args,
        target=build.options.target or "",
        no_cache=build.no_cache,
        secrets=build.secrets,
    )
    return ServiceBuild(image=name, details=packed.details, pending=PendingBuild(node, params))


async def _read_secret(session: ReleaseSession, checkout: GitCheckout, name: str) -> dict[str, bytes]:
    secret = await session.client.find(session.client.target("v1", "Secret", checkout.secrets_namespace, name))
    if secret is None:
        hint = f"orchestr8 create secret generic {quote(name)} -n {checkout.secrets_namespace} --from-file KEY=FILE"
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


def _nodes(session: ReleaseSession) -> list[Document]:
    return [codec.to_builtins(each) for each in session.view.list(Node)]


def _name_prefix(session: ReleaseSession, name: str) -> str:
    return f"localhost/{session.namespace}/{name}:"


def _earlier_builds(session: ReleaseSession, name: str) -> list[LoadedImage]:
    """Return the built images of an application or service, newest first."""
    built = (each for each in usable_images(session.view, session.namespace) if DETAILS in each.metadata.annotations)
    own = (each for each in built if each.spec.names[0].startswith(_name_prefix(session, name)))
    return sorted(own, key=lambda each: each.metadata.annotations.get(REQUESTED_AT, ""), reverse=True)


def _choose_architecture(session: ReleaseSession, name: str) -> str:
    """Build for the architecture in use, because a volume ties the pod to its node."""
    deployment = session.view.get(Deployment, session.namespace, name)
    if deployment is not None and (pinned := deployment.spec.template.spec.node_selector.get(ARCHITECTURE_LABEL)):
        return pinned
    earlier = _earlier_builds(session, name)
    details = (msgspec.json.decode(each.metadata.annotations[DETAILS], type=ImageDetails) for each in earlier)
    return choose_architecture(_nodes(session), next((each.architecture for each in details), ""))


def _name_image(
    session: ReleaseSession, build: CommitBuild, packed: PackedContext, earlier: list[LoadedImage]
) -> tuple[str, str]:
    """Return the image's name, and a node that already has the image or "". A name never changes its content."""
    options, view = build.options, session.view
    usable = usable_images(view, session.namespace)
    bases = (each for each in usable if set(packed.base_images) & set(each.spec.normalized_names))
    name = _name_prefix(session, build.name) + build_inputs_digest(
        packed.files_digest,
        packed.dockerfile,
        base_digests=[each.spec.blobs[0].digest for each in bases],
        args=(options.args or {}) | packed.commit_args,
        target=options.target or "",
        architecture=packed.details.architecture,
        secret_ids=build.secrets,
        is_rewritten=bool(packed.rewrite),
        key=naming_key(view, session.namespace),
        earlier_names=(each.spec.names[0] for each in earlier),
    )
    same = next((each for each in earlier if each.spec.names[0].startswith(name)), None)
    if same is None:
        return name, ""
    if not build.no_cache and (holders := loaded_on(same) & ready_nodes(view)):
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
