"""The action that removes a service with a bind mount from its project, and adds it again. See actions.py."""

from __future__ import annotations

import json

import trio

from orchestr8.api.operation import RELEASE
from orchestr8.api.storage.claim import PersistentVolumeClaim
from tests.simulation.combinations.actions import SECONDS, action
from tests.simulation.combinations.owner import Owner


@action(("relative", "absolute"), SECONDS[:2])
async def remove_service(owner: Owner, kind: str, seconds: str) -> None:
    """The project is a neighbour of the sites. Each start of its writer adds a line to the directory."""
    owner.world.happened["neighbours"] += 1
    name = f"notes{owner.world.happened['neighbours']}"
    source, claim = ("./data", f"{name}-data-dir") if kind == "relative" else (f"/srv/{name}", f"{name}-srv-{name}-dir")
    image = owner.cluster.push("registry.test/busybox:1")

    def read() -> list[str]:
        """Another application's release may end before this one has created the claim."""
        found = owner.cluster.view.get(PersistentVolumeClaim, name, claim)
        return owner.cluster.storage.read(claim, name) if found and found.spec.volume_name else []

    async def release(line: str) -> bool:
        """Without a line, the file has no writer."""
        script = f"sh -c 'echo {line} >> /data/rows; sleep 99999'"
        writer = {"writer": {"image": image, "command": script, "volumes": [f"{source}:/data"]}} if line else {}
        files = {"compose.yaml": json.dumps({"services": {"idle": {"image": image}, **writer}})}
        directory = owner.images.check_out(version, files)

        def is_done() -> bool:
            return line in read() if line else owner.deployment("writer", name) is None

        return not (await owner.expect(f"deploy {directory} --name {name} -n {name}", is_done, RELEASE)).exit_code

    version = owner.images.new_version(name)
    if await release("first"):
        for line in ("", "second"):
            await release(line)
            await trio.sleep(int(seconds))
            if "first" not in read():
                owner.report("lost write", f"{source} of {name} has only {read()}")
    await owner.insist(f"delete namespace {name} --ignore-not-found")
