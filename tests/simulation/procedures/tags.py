"""Move a tag in the simulated registry, and follow the updates that this starts."""

from __future__ import annotations

from orchestr8.master.access.operation_requests import operations_in
from tests.fakes.images import PublishedImage
from tests.simulation.procedures.harness import SERVER

TAG = "registry.test/shop:2"


def move(cluster, version, tag=TAG, script=SERVER):
    _publish_pulled_digests(cluster, tag)
    cluster.push(tag, f"echo {version}; {script}")
    return f"{tag}@{cluster.world.workers['w1'].runtime.images.tags[tag]}"


def _publish_pulled_digests(cluster, tag):
    """A rehearsal pulls the digest that runs, which the fake registry lacks if the tag was never pushed."""
    stores = [each.runtime.images for each in cluster.world.workers.values()]
    for image in [each.here[tag] for each in stores if tag in each.here]:
        for store in stores:
            store.published.setdefault(f"{tag.rpartition(':')[0]}@{image.digest}", PublishedImage(image, (), None))


def images(cluster, name):
    return [each.spec.containers[0].image for each in cluster.pods(f"{name}-") if each.is_ready]


def updates(cluster):
    found = (each for each in operations_in(cluster.view) if each.status.change_cause.startswith("automatic"))
    return sorted(found, key=lambda each: each.status.arrival)


async def finish_update(cluster, number, phase="Succeeded"):
    await cluster.wait_for("the update starts", lambda: len(updates(cluster)) == number)
    await cluster.wait_for("the update ends", lambda: updates(cluster)[-1].is_finished)
    assert updates(cluster)[-1].status.phase == phase, updates(cluster)[-1].status.message
