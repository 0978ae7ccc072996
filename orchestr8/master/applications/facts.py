"""Gather what a release's plan depends on: the content of its image, and the values of its variables."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import DETAILS, ImageDetails
from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.operation import REHEARSAL_IMPOSSIBLE, WORK_FAILED
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications import images
from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document
from orchestr8.applications.variables import sources_to_read, unapplied_values
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.inspection import Inspection, InspectionPlace, inspect_images
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_object, as_type
from orchestr8.master.operations.requested import OperationFailed

_CANNOT_INSPECT = "this needs a worker that is ready, and permission to create pods"
_PLAIN_HTTP = ("HTTP response to HTTPS", "does not look like a TLS handshake")


async def read_facts(
    api: RequesterApi, app: DeployOptions, live: Document | None, image: ImageFacts | None, random: str
) -> ApplicationFacts:
    """Read the sources of variables and the pods. They stay unknown if the requester may not read them."""
    try:
        found = [await api.find(kind, name) for kind, name in sources_to_read(app, live)]
        pods = await api.list_objects("Pod", labelSelector=f"{APPLICATION_LABEL}={app.name}") if live else []
    except RequestRejected as error:
        if error.status != 403 or app.env_file is not None or app.secret_env or app.hidden_env:
            raise
        return ApplicationFacts(image=image, random=random)
    return ApplicationFacts(image=image, sources=tuple(filter(None, found)), pods=tuple(pods), random=random)


async def warn_about_unapplied_values(session: ReleaseSession) -> None:
    """After a failure, name the changed variables that the previous version runs without."""
    app = session.request.application
    with suppress(Orchestr8Error):  # the failure itself matters more
        live = await session.find("Deployment", app.name)
        if live is not None and APPLICATION_LABEL in as_type(Deployment, live).metadata.labels:
            facts = await read_facts(session, app, live, None, ApplicationFacts().random)
            session.warn(*(unapplied_values(app, live, facts) if facts.sources else ()))


async def find_image_facts(session: ReleaseSession, app: DeployOptions, live: Document | None) -> ImageFacts | None:
    """Return what the name of an image that this release did not build refers to. Raises OperationFailed."""
    loaded = find_loaded_image(session.view, app.image)
    loaded = loaded if loaded is not None and loaded.is_usable_in(session.namespace) else None
    if loaded is not None and (details := loaded.metadata.annotations.get(DETAILS)):  # a build, whose name is unique
        is_same = live is not None and images.has_image(live, app.image)
        return None if is_same else ImageFacts.of_build(msgspec.json.decode(details, type=ImageDetails))
    pod = codec.to_builtins(as_object(live).spec.template.spec) if live else {}
    place, errors = InspectionPlace.like(pod, **images.inspection_spec(live)), list[str]()
    reason = REHEARSAL_IMPOSSIBLE if session.request.images else WORK_FAILED  # an update is then tried again
    for policy in images.pull_policies(app, live):
        request = Inspection(app.image, policy, place)
        result = (await inspect_images(session, [request])).get(request)
        if isinstance(result, ImageReport):
            session.warn(*(f"using a node's copy of {app.image}, which may be old: {each}" for each in errors))
            return images.image_facts(result, policy)
        if result is None or not result.has_started:
            if live is None or not images.has_image(live, app.image):
                cause = f": {result.message}" if result else ""
                message = f"nothing was deployed, because {app.image} cannot be inspected for a VOLUME{cause}"
                raise OperationFailed(message, _CANNOT_INSPECT, reason)
            session.warn(f"cannot check whether {app.image} has changed: {_CANNOT_INSPECT}")
            return None
        errors.append(result.message)
    hint = "check the image's name, the pull secrets, and spec.registries in `orchestr8 edit clustersettings cluster`"
    if any(each in errors[0] for each in _PLAIN_HTTP):
        hint = (
            "for a registry without TLS, set `insecure` under spec.registries: orchestr8 edit clustersettings cluster"
        )
    raise OperationFailed(f"cannot get the image {app.image}: {errors[0]}", hint, reason)
