"""Detect hosts that an upgrade left behind, and loaded images that are no longer used. Pure."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Iterator, Mapping
from shlex import quote

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.doctor.pairs import listed
from orchestr8.master.upgrade import record
from orchestr8.master.volume_rules.image_backups import is_used
from orchestr8.problems import CLUSTER, Problem
from orchestr8.release.manifest import build_time, version_order
from orchestr8.store.view import View

_UNUSED_AFTER = dt.timedelta(days=30)


def version_skew(view: View, master_versions: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem if hosts run different versions outside an upgrade. Builds of one commit count as equal."""
    upgrade, _ = record.read(view)
    if upgrade is not None and upgrade.state != record.DONE:
        return
    # A node that has not returned since a restore has the version from the backup.
    nodes = (each for each in view.list(Node) if AWAITS_HOST not in each.metadata.annotations)
    hosts: dict[tuple[tuple[int, ...], str], set[str]] = defaultdict(set)
    for name, version in (*master_versions.items(), *node_versions(nodes).items()):
        if numbers := version_order(version):
            hosts[numbers, build_time(version)].add(name)
    if len(hosts) > 1:
        versions = (
            f"{'.'.join(map(str, numbers))}{time and '+'}{time} on {listed(sorted(names))}"
            for (numbers, time), names in sorted(hosts.items())
        )
        yield Problem(
            reason="VersionSkew",
            cause=f"hosts run different versions: {'; '.join(versions)}",
            hurts=CLUSTER,
            remedy="orchestr8 upgrade FILE  # with the binary of the newest version",
            lasting=True,
        )


def unused_images(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield old loaded images that no pod or workload references. Pulled and built images expire by themselves."""
    for image in view.list(LoadedImage):
        loaded_at, spec = image.metadata.creation_timestamp, image.spec
        if loaded_at is None or now - loaded_at < _UNUSED_AFTER or not spec.names:
            continue
        if BUILD_LABEL not in image.metadata.labels and not is_used(view, image):
            size = f"{sum(blob.size_bytes for blob in spec.blobs) / 1e6:.0f} MB"
            yield Problem(
                reason="ImageUnused",
                cause=f"the image is unused, but takes up {size} on every node (loaded on {loaded_at:%Y-%m-%d})",
                hurts=f"image {spec.names[0]}",
                remedy=f"orchestr8 image remove {' '.join(map(quote, spec.names))}",
                lasting=True,
            )
