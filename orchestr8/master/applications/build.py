"""Build a release's image on the node that has received its context."""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import DETAILS, REQUESTED_AT, BuildResult, ImageDetails
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.operation import BUILD_LOG, NOTE
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.build_objects import BUILD_POD_HINT, STAYS_SHARED, build_pod, pull_hint
from orchestr8.applications.project_request import PendingBuild, ServiceBuild
from orchestr8.errors import Forbidden, Unavailable
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import loaded_on
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.builds.ownership import (
    find_built_image,
    has_shared_build,
    mark_requested,
    record_image,
    usable_images,
)
from orchestr8.master.builds.permission import check_image_name, check_may_build, check_untrusted_build
from orchestr8.master.clones.record import find_production
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.rpc.methods.workers import IMAGE_BUILD
from orchestr8.store.view import View
from orchestr8.util.build_output import BuildOutput
from orchestr8.util.names import is_generated_for


async def build_image(session: ReleaseSession, name: str, wanted: ServiceBuild) -> ServiceBuild:
    """Run the pending build, if any, for the workload ``name``. An earlier attempt or release may have done so."""
    if wanted.pending is None:
        return wanted
    image, details = await _find_or_build(session, name, wanted, wanted.pending)
    return ServiceBuild(image, details)


def last_builds(view: View, namespace: str) -> dict[str, tuple[str, str]]:
    """Return the image and architecture that the namespace has last built or reused under each name."""
    built = (
        each for each in usable_images(view, namespace) if DETAILS in each.metadata.annotations and loaded_on(each)
    )
    return {
        each.spec.names[0].removeprefix(f"localhost/{namespace}/").partition(":")[0]: (
            each.spec.names[0],
            _details_of(each).architecture,
        )
        for each in sorted(built, key=lambda each: each.metadata.annotations.get(REQUESTED_AT, ""))
    }


def _details_of(image: LoadedImage) -> ImageDetails:
    return msgspec.json.decode(image.metadata.annotations[DETAILS], type=ImageDetails)


async def _find_or_build(
    session: ReleaseSession, workload: str, wanted: ServiceBuild, build: PendingBuild
) -> tuple[str, ImageDetails]:
    namespace = session.namespace
    check_may_build(session.run.requester, session.view, namespace)
    if (image := find_built_image(session.view, namespace, wanted.image)) is not None:
        return wanted.image, _details_of(image)
    # Anyone who can push chooses the content of a commit, even if an administrator follows the branch.
    is_untrusted = session.checkout is not None or not is_admin(session.run.requester, session.view)
    if is_untrusted:
        check_image_name(wanted.image, namespace)
        check_untrusted_build(session.view, namespace, build.node)
    production = find_production(session.view, namespace)
    params = msgspec.structs.replace(
        build.params, namespace=namespace, is_untrusted=is_untrusted, preview_of=production
    )
    result = await _build_on_node(session, workload, PendingBuild(build.node, params))
    if (running := _identical_running_image(session, workload, result, build.node)) is not None:
        await reuse_image(session, running.spec.names[0])
        return running.spec.names[0], result.details
    is_shared = is_admin(session.run.requester, session.view) and has_shared_build(session.view, wanted.image)
    name = await record_image(
        session.deps,
        namespace,
        wanted.image,
        result,
        node=build.node,
        architecture=wanted.details.architecture,
        is_shared=is_shared,
    )
    session.run.print(NOTE, f"Built {name}")
    if is_shared:
        session.run.print(NOTE, STAYS_SHARED)
    return name, result.details


async def reuse_image(session: ReleaseSession, name: str) -> None:
    """Keep an earlier build from being deleted as unused."""
    if (image := find_built_image(session.view, session.namespace, name)) is not None:
        await mark_requested(session.deps, image)
    session.run.print(NOTE, f"Image {name} is up to date")


def _identical_running_image(
    session: ReleaseSession, workload: str, result: BuildResult, node: str
) -> LoadedImage | None:
    """Find the Deployment's image if the build has reproduced it, as after a change to files that it does not copy."""
    deployment = session.view.get(Deployment, session.namespace, workload)
    for container in deployment.spec.template.spec.containers if deployment is not None else ():
        image = find_built_image(session.view, session.namespace, container.image or "")
        if image is not None and image.spec.blobs == result.blobs and node in loaded_on(image):
            return image
    return None


async def _build_on_node(session: ReleaseSession, workload: str, build: PendingBuild) -> BuildResult:
    operation = session.run.operation.obj.metadata
    for leftover in session.view.owned_by(operation):
        if is_generated_for(leftover.metadata.uid, operation.uid):
            await session.delete_pod(leftover.metadata.name)
    if (node := session.view.get(Node, "", build.node)) is None:
        raise OperationFailed(f"node {build.node} has left the cluster before the build", "run the command again")
    try:
        document = build_pod(codec.to_builtins(node), await session.list_objects("LimitRange"))
        pod = as_type(Pod, await session.write(session.owned(document)))
    except RequestRejected as error:
        if error.status != 403:
            raise
        raise Forbidden(f"cannot create the build pod: {error.message}. {BUILD_POD_HINT}") from error
    session.run.progress.step(f"building on {build.node}")
    try:
        return await _follow_build(session, workload, build, pod.metadata.uid)
    finally:
        await session.clean_up_pod(pod.metadata.name)


async def _follow_build(session: ReleaseSession, workload: str, build: PendingBuild, pod_uid: str) -> BuildResult:
    params = msgspec.structs.replace(build.params, pod_uid=pod_uid, keep_context=session.checkout is None)
    output = BuildOutput()
    try:
        async with IMAGE_BUILD.open_on(session.deps.sessions, build.node, params) as stream:
            while True:
                event = await stream.receive()
                session.run.print(BUILD_LOG, *output.add(event.output))
                if event.waits_for is not None:
                    step = f"waiting for {event.waits_for}" if event.waits_for else f"building on {build.node}"
                    session.run.progress.step(step)
                if event.error or event.result:
                    break
    except trio.EndOfChannel as error:
        raise Unavailable(f"the connection to node {build.node} was lost during the build") from error
    if event.result is None:
        raise OperationFailed(f"the build of {workload} failed on {build.node}: {event.error}", pull_hint(event.error))
    return event.result
