"""Workers that report another version."""

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import node_versions


async def restart_with(cluster, name, version):
    worker = cluster.world.workers[name]
    await worker.kill()
    worker.version = version
    await worker.start()
    await cluster.wait_for(version, lambda: node_versions(cluster.view.list(Node))[name] == version)
    await cluster.run("wait node --all --for condition=Ready")
