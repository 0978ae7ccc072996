"""Read the ``ApplicationFacts`` for a dry run. A release reads them on the leader."""

from __future__ import annotations

import contextlib

from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document
from orchestr8.applications.variables import sources_to_read
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.writing import read_objects
from orchestr8.cli.display import output
from orchestr8.errors import Forbidden


def read_facts(
    cluster: Cluster, app: DeployOptions, live: Document | None, image: ImageFacts | None
) -> ApplicationFacts:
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
    return ApplicationFacts(image=image, sources=sources, pods=pods, random=cluster.random_bytes(32).hex())
