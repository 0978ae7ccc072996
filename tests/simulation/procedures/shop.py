"""Deploy the application "shop", and read its state."""

from __future__ import annotations

import re

from orchestr8.api.images.builds import ImageHealthCheck

VOLUME = "--volume /data:64Mi --storage-class disk"
FAILING_CHECK = ImageHealthCheck(
    command=("sh", "-c", "echo the database is missing; false"), interval_seconds=1, retries=1
)


def deploy(cluster, version, options="", **image):
    """Return the command that deploys a new image of the application "shop"."""
    return f"deploy --image {cluster.push(f'registry.test/shop:{version}', **image)} -e VERSION={version} {options}"


def served(cluster):
    """Return the version of each ready pod of the application."""
    pods = [each for each in cluster.pods("shop-") if each.is_ready and "-release-" not in each.metadata.name]
    return [re.search(r"shop:(\w+)", each.spec.containers[0].image)[1] for each in pods]


def running_commands(cluster):
    return [each for each in cluster.pods("shop-release-") if each.status.phase == "Running"]
