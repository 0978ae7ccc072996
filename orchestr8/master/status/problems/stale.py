"""Detect hosts that an upgrade left behind, and loaded images that are no longer used. Pure."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections import defaultdict
from collections.abc import Iterator, Mapping

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.doctor.pairs import listed
from orchestr8.master.upgrade import record
from orchestr8.problems import CLUSTER, Problem
from orchestr8.release.manifest import version_order
from orchestr8.store.view import View

_UNUSED_AFTER = dt.timedelta(days=30)
_KINDS_WITH_IMAGES = frozenset({"CronJob", "DaemonSet", "Job", "Pod", "ReplicaSet", "StatefulSet"})


def version_skew(view: View, master_versions: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem if hosts run different versions outside an upgrade. Builds of one version count as equal."""
    upgrade, _ = record.read(view)
    if upgrade is not None and upgrade.state != record.DONE:
        return
    node_infos = ((each.metadata.name, each.status.node_info) for each in view.list(Node))
    hosts: dict[tuple[int, ...], set[str]] = defaultdict(set)
    for name, version in (
        *master_versions.items(),
        *((name, info.kubelet_version) for name, info in node_infos if info),
    ):
        if numbers := version_order(version):
            hosts[numbers].add(name)
    if len(hosts) > 1:
        versions = (f"{'.'.join(map(str, numbers))} on {listed(sorted(hosts[numbers]))}" for numbers in sorted(hosts))
        yield Problem(
            reason="VersionSkew",
            cause=f"hosts run different versions: {'; '.join(versions)}",
            hurts=CLUSTER,
            remedy="orchestr8 upgrade FILE  # with the binary of the newest version",
            lasting=True,
        )


def unused_images(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield old loaded images that no pod or workload references. Nodes clean up pulled images themselves."""
    for image in view.list(LoadedImage):
        loaded_at, spec = image.metadata.creation_timestamp, image.spec
        if loaded_at is None or now - loaded_at < _UNUSED_AFTER or not spec.names:
            continue
        names = (*spec.normalized_names, *(each.digest for each in spec.blobs[:1]))
        if view.derived(_KINDS_WITH_IMAGES, _referenced_images).isdisjoint(names):
            size = f"{sum(blob.size_bytes for blob in spec.blobs) / 1e6:.0f} MB"
            yield Problem(
                reason="ImageUnused",
                cause=f"the image is unused, but takes up {size} on every node (loaded on {loaded_at:%Y-%m-%d})",
                hurts=f"image {spec.names[0]}",
                remedy=f"orchestr8 image remove {' '.join(spec.names)}",
                lasting=True,
            )


def _referenced_images(view: View) -> set[str]:
    """Return the full names and digests of images in use. Old ReplicaSets count, because a rollback needs them."""
    workloads: list[ReplicaSet | StatefulSet | DaemonSet | Job] = [
        *view.list(ReplicaSet),
        *view.list(StatefulSet),
        *view.list(DaemonSet),
        *view.list(Job),
    ]
    specs = (
        *(each.spec for each in view.list(Pod)),
        *(each.spec.template.spec for each in workloads),
        *(each.spec.job_template.spec.template.spec for each in view.list(CronJob)),
    )
    texts = {each.image for spec in specs for each in (*spec.containers, *spec.init_containers)}
    texts |= {each.image.reference for spec in specs for each in spec.volumes if each.image is not None}
    named = set()
    for text in filter(None, texts):
        with contextlib.suppress(InvalidImageName):
            named.add(text.partition("@")[2] or complete(text))
    return named
