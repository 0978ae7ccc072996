"""Write continuously: ``python -m tests.cluster.writers KUBECONFIG NAMESPACE COUNT``.

COUNT writers create uniquely named ConfigMaps until standard input closes. If a write fails or takes more than 3 s, the
writer moves to the next master. The program prints ``writing`` once every writer has an acknowledged write, and finally
``{"acknowledged": {name: resourceVersion}, "tried": n}``. An unacknowledged write may or may not be stored.
"""

from __future__ import annotations

import json
import os
import sys
from dataclasses import replace
from pathlib import Path

import trio

from orchestr8.client import Access, ConfigMap, ObjectMeta, access, open_client
from orchestr8.errors import Orchestr8Error

_ANSWER_SECONDS = 3.0
_PAUSE_SECONDS = 0.02  # after a failure


class Writer:
    def __init__(self, number: int, cluster: Access, namespace: str) -> None:
        self.acknowledged: dict[str, str] = {}
        self.tried = 0
        self.first = trio.Event()
        self._prefix = f"p{os.getpid()}-w{number}"
        self._cluster = cluster
        self._namespace = namespace
        self._first_server = number

    async def run(self, stopping: trio.Event) -> None:
        """Write until ``stopping`` is set, and finish the write that is in progress."""
        servers = self._cluster.servers
        while not stopping.is_set():
            start = self._first_server % len(servers)
            async with open_client(replace(self._cluster, servers=servers[start:] + servers[:start])) as client:
                try:
                    while not stopping.is_set():
                        name = f"{self._prefix}-{self.tried}"
                        self.tried += 1
                        wanted = ConfigMap(metadata=ObjectMeta(name=name, namespace=self._namespace), data={"of": name})
                        with trio.fail_after(_ANSWER_SECONDS):
                            created = await client.create(wanted)
                        self.acknowledged[name] = created.metadata.resource_version
                        self.first.set()
                except (Orchestr8Error, trio.TooSlowError):
                    self._first_server += 1
                    await trio.sleep(_PAUSE_SECONDS)


async def main(kubeconfig: str, namespace: str, count: int) -> None:
    cluster = access.load([Path(kubeconfig)])
    writers = [Writer(number, cluster, namespace) for number in range(count)]
    stopping = trio.Event()
    async with trio.open_nursery() as nursery:
        for writer in writers:
            nursery.start_soon(writer.run, stopping)
        for writer in writers:
            await writer.first.wait()
        print("writing", flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)
        stopping.set()
    acknowledged = {name: revision for writer in writers for name, revision in writer.acknowledged.items()}
    print(json.dumps({"acknowledged": acknowledged, "tried": sum(writer.tried for writer in writers)}))


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2], int(sys.argv[3]))
