"""Find what grows old unnoticed: hosts that an upgrade has left behind, and loaded images that nothing uses. Pure."""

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
_NAME_IMAGES = frozenset({"CronJob", "DaemonSet", "Job", "Pod", "ReplicaSet", "StatefulSet"})


def version_skew(view: View, of_masters: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem when hosts run different versions outside of an upgrade. Builds of one version are the same."""
    upgrade, _ = record.read(view)
    if upgrade is not None and upgrade.state != record.DONE:
        return
    of_nodes = ((each.metadata.name, each.status.node_info) for each in view.list(Node))
    hosts: dict[tuple[int, ...], set[str]] = defaultdict(set)
    for name, version in (*of_masters.items(), *((name, info.kubelet_version) for name, info in of_nodes if info)):
        if numbers := version_order(version):
            hosts[numbers].add(name)
    if len(hosts) > 1:
        told = (f"{'.'.join(map(str, numbers))} on {listed(sorted(hosts[numbers]))}" for numbers in sorted(hosts))
        yield Problem(
            reason="VersionSkew",
            cause=f"hosts run different versions: {'; '.join(told)}",
            hurts=CLUSTER,
            remedy="orchestr8 upgrade FILE  # with the newest one's file",
            lasting=True,
        )


def unused_images(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the old images from files that no pod and no workload names. Nodes remove pulled images by themselves."""
    for image in view.list(LoadedImage):
        loaded_at, spec = image.metadata.creation_timestamp, image.spec
        if loaded_at is None or now - loaded_at < _UNUSED_AFTER or not spec.names:
            continue
        names = (*spec.normalized_names, *(each.digest for each in spec.blobs[:1]))
        if view.derived(_NAME_IMAGES, _named_images).isdisjoint(names):
            size = f"{sum(blob.size_bytes for blob in spec.blobs) / 1e6:.0f} MB"
            yield Problem(
                reason="ImageUnused",
                cause=f"it was loaded on {loaded_at:%Y-%m-%d}, takes {size} on every node, and nothing uses it",
                hurts=f"image {spec.names[0]}",
                remedy=f"orchestr8 image remove {' '.join(spec.names)}",
                lasting=True,
            )


def _named_images(view: View) -> set[str]:
    """Return the complete names and the digests of images in use. Old ReplicaSets count: a rollback needs theirs."""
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
