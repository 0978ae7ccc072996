"""Read the ``ApplicationFacts`` of a deployment from the cluster."""

from __future__ import annotations

import contextlib
import secrets
import time

from orchestr8.api.images.inspection import ImageReport
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.writing import read_objects
from orchestr8.cli.display import output
from orchestr8.cli.failures import Failure
from orchestr8.cli.objects.image_inspection import ImageInspector, InspectionRequest, Place, list_nodes
from orchestr8.errors import Forbidden
from orchestr8.manifests.application import APPLICATION_LABEL, Application, Document
from orchestr8.manifests.application_facts import ApplicationFacts, ImageFacts
from orchestr8.manifests.application_image import image_facts, inspection_spec, pull_policies
from orchestr8.manifests.application_variables import sources_to_read

_INSPECTS = "orchestr8.io/inspects-for"  # the application's own label would put the pod behind its Service
_PULL_HINT = "check the image's name, the pull secrets, and spec.registries in `orchestr8 edit clustersettings cluster`"


def read_facts(cluster: Cluster, app: Application, live: Document | None, image: ImageFacts | None) -> ApplicationFacts:
    sources: tuple[Document, ...] | None = None
    try:
        found = (read_objects(cluster, {kind: name}) for kind, name in sources_to_read(app, live))
        sources = tuple(document for each in found for document in each.values())
    except Forbidden:
        if app.env_file is not None:
            raise
        output.print_warnings(["you may not read the application's Secrets, so a changed value does not restart it"])
    pods: tuple[Document, ...] = ()
    with contextlib.suppress(Forbidden):
        selector = f"{APPLICATION_LABEL}={app.name}"
        pods = tuple(cluster.list(cluster.find("pods"), app.namespace, labelSelector=selector)) if live else ()
    return ApplicationFacts(image=image, sources=sources, pods=pods, random=secrets.token_hex(32))


def inspect_image(cluster: Cluster, app: Application, live: Document | None, wait_seconds: float) -> ImageFacts | None:
    """Have a node pull ``app.image``. Return None if no node can inspect it. Raises Failure if it cannot be pulled."""
    deadline, labels = time.monotonic() + wait_seconds, {_INSPECTS: app.name}
    inspector = ImageInspector(cluster, list_nodes(cluster), labels, deadline, inspection_spec(live))
    place, errors = Place.like(live["spec"]["template"]["spec"]) if live else Place(), list[str]()
    for policy in pull_policies(app, live):
        request = InspectionRequest(app.image, policy, place)
        if (result := inspector.inspect([request]).get(request)) is None:
            reason = "this needs an upgraded node that is up, and permission to create pods"
            output.print_warnings([f"cannot read the digest and HEALTHCHECK of {app.image}: {reason}"])
            return None
        if isinstance(result, ImageReport):
            output.print_warnings([f"using a node's copy of {app.image}, which may be old: {each}" for each in errors])
            return image_facts(result, policy)
        errors.append(result)
    raise Failure(f"cannot get the image {app.image}: {errors[0]}", _PULL_HINT)
