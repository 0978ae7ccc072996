"""Gather what a release's plan depends on: the content of its image, and the values of its variables."""

from __future__ import annotations

from contextlib import suppress

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.builds import DETAILS, ImageDetails
from orchestr8.api.images.inspection import INSPECTED, ImageReport, inspection_pods
from orchestr8.api.operation import TIMED_OUT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DOCKER_FEATURE
from orchestr8.applications import images
from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document
from orchestr8.applications.variables import sources_to_read, unapplied_values
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed

_PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_CANNOT_INSPECT = "this needs an upgraded node that is up, and permission to create pods"
_PLAIN_HTTP = ("HTTP response to HTTPS", "does not look like a TLS handshake")
_START_SECONDS = 30.0  # how long a pod may take to reach a node


async def read_facts(
    session: ReleaseSession, app: DeployOptions, live: Document | None, image: ImageFacts | None, random: str
) -> ApplicationFacts:
    """Read the sources of variables and the pods. They stay unknown if the requester may not read them."""
    try:
        found = [await session.find(kind, name) for kind, name in sources_to_read(app, live)]
        pods = await session.list_objects("Pod", labelSelector=f"{APPLICATION_LABEL}={app.name}") if live else []
    except RequestRejected as error:
        if error.status != 403 or app.env_file is not None or app.secret_env:
            raise
        return ApplicationFacts(image=image, random=random)
    return ApplicationFacts(image=image, sources=tuple(filter(None, found)), pods=tuple(pods), random=random)


async def warn_about_unapplied_values(session: ReleaseSession) -> None:
    """After a failure, name the changed variables that the previous version runs without."""
    app = session.request.application
    with suppress(Orchestr8Error):  # the failure itself matters more
        if (live := await session.find("Deployment", app.name)) is not None:
            facts = await read_facts(session, app, live, None, ApplicationFacts().random)
            session.warn(*(unapplied_values(app, live, facts) if facts.sources else ()))


async def find_image_facts(session: ReleaseSession, app: DeployOptions, live: Document | None) -> ImageFacts | None:
    """Return what the name of an image that this release did not build refers to. Raises OperationFailed."""
    loaded = find_loaded_image(session.view, app.image)
    loaded = loaded if loaded is not None and loaded.is_usable_in(session.namespace) else None
    if loaded is not None and (details := loaded.metadata.annotations.get(DETAILS)):  # a build, whose name is unique
        is_same = live is not None and images.has_image(live, app.image)
        return (
            None if is_same else ImageFacts(health_check=msgspec.json.decode(details, type=ImageDetails).health_check)
        )
    nodes = [each for each in session.view.list(Node) if each.is_ready]
    if not any(DOCKER_FEATURE in each.status.declared_features for each in nodes):
        session.warn(f"cannot read the digest and HEALTHCHECK of {app.image}: {_CANNOT_INSPECT}")
        return None
    session.start_timeout(_START_SECONDS)
    errors: list[str] = []
    for policy in images.pull_policies(app, live):
        result = await _inspect(session, app.image, policy, live)
        if isinstance(result, ImageReport):
            session.warn(*(f"using a node's copy of {app.image}, which may be old: {each}" for each in errors))
            return images.image_facts(result, policy)
        if result is None:
            session.warn(f"cannot read the digest and HEALTHCHECK of {app.image}: {_CANNOT_INSPECT}")
            return None
        errors.append(result)
    hint = "check the image's name, the pull secrets, and spec.registries in `orchestr8 edit clustersettings cluster`"
    if any(each in errors[0] for each in _PLAIN_HTTP):
        hint = (
            "for a registry without TLS, set `insecure` under spec.registries: orchestr8 edit clustersettings cluster"
        )
    raise OperationFailed(f"cannot get the image {app.image}: {errors[0]}", hint)


async def _inspect(session: ReleaseSession, image: str, policy: str, live: Document | None) -> ImageReport | str | None:
    """Return the report, why the pull failed, or None if no inspection pod can run."""
    selector = live["spec"]["template"]["spec"].get("nodeSelector", {}) if live else {}
    spec = images.inspection_spec(live) | {"nodeSelector": selector}
    for pod in inspection_pods([(image, policy)], {}, spec):
        try:
            name = (await session.write(session.owned(pod)))["metadata"]["name"]
        except RequestRejected as error:
            if error.status == 403:
                continue
            raise
        try:
            return await _wait_for_report(session, name, image)
        finally:
            await session.clean_up_pod(name)
    return None


async def _wait_for_report(session: ReleaseSession, name: str, image: str) -> ImageReport | str | None:
    start_by = trio.current_time() + _START_SECONDS
    await session.deps.store.read_barrier()
    while (pod := session.view.get(Pod, session.namespace, name)) is not None:
        state = next((each.state for each in pod.status.container_statuses), None)
        waiting, ended = (state.waiting, state.terminated) if state is not None else (None, None)
        if ended is not None and ended.reason == INSPECTED:
            return msgspec.json.decode(ended.message or "{}", type=ImageReport)
        if waiting is not None and waiting.reason in _PULL_ERRORS:
            return waiting.message or waiting.reason
        if pod.has_finished or (state is None and trio.current_time() >= start_by):
            break
        if session.is_overdue:
            raise OperationFailed(f"timed out pulling {image}", "try again with a longer --timeout", TIMED_OUT)
        await session.pause(f"pulling {image}")
    return None
