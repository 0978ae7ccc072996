"""Deploy the application "shop", and read its state."""

from __future__ import annotations

import re

import trio

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.state.application_members import find_application
from tests.simulation.procedures.harness import SERVER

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


def writer(path):
    """Return the script of a server that appends its version to a file below ``path`` when it starts."""
    return f"echo $VERSION >> {path}/log; {SERVER}"


def mounts(cluster, name="shop"):
    """Return the claim and sub-path at each mount path of the Deployment's first container."""
    pod = cluster.view.get(Deployment, "default", name).spec.template.spec
    claims = {
        each.name: each.persistent_volume_claim.claim_name for each in pod.volumes if each.persistent_volume_claim
    }
    return {
        each.mount_path: "/".join(filter(None, (claims[each.name], each.sub_path)))
        for each in pod.containers[0].volume_mounts
        if each.name in claims
    }


async def settled_spec(cluster):
    """Return the Application's spec once its edits and releases have ended."""

    def find():
        app = find_application(cluster.view, "default", "shop")
        return app and not app.has_new_spec and app.status.health == "Healthy" and not app.status.held_for and app

    await trio.sleep(2)
    return (await cluster.wait_for("the application is healthy", find)).spec


async def last_good(cluster, namespace="default"):
    """Return the version that `describe` shows as the last good release, or None."""
    await trio.sleep(1)  # virtual time, in which the controller updates the status
    shown = re.search(r"Last good: .*Succeeded, ([^,]+),", await cluster.run(f"describe app shop -n {namespace}"))
    return shown and shown[1]
