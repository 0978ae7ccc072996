"""Find out who uses the objects of the current namespace (applications/boundary.py)."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from orchestr8.applications.boundary import Boundaries, outline_of
from orchestr8.applications.objects import Document
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden

_USERS = ("deployments", "statefulsets", "daemonsets", "cronjobs", "jobs", "ingresses")


def read_boundaries(cluster: Cluster, known: Iterable[Document] = ()) -> Boundaries:
    """Return the boundaries of the ``known`` objects, and of the workloads and Ingresses that the user may list."""
    documents = list(known)
    for plural in _USERS:
        with suppress(Forbidden):
            documents += cluster.list(cluster.find(plural), cluster.namespace)
    return Boundaries(  # a CronJob stands for its Jobs
        outline_of(each) for each in documents if each["kind"] != "Job" or not each["metadata"].get("ownerReferences")
    )
