"""Kubernetes' equivalent of hollow.py: ``python -m tests.bench.scale.fake_kubelets KUBECONFIG COUNT``.

Each node renews its Lease, watches its own pods, and requests the same tokens and reports the same statuses and events
as a hollow node. Like kube-proxy, it watches all Services and EndpointSlices as protobuf, which it does not decode.
Kubernetes has less to do than orchestr8: these nodes report no usage, do not watch each other as a network plugin
would, resume their watches without listing the shared objects, and skip authorization as administrators.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import sys
from pathlib import Path

import aiohttp

from orchestr8.client import access
from tests.bench.scale import reports

_JOINS_PER_SECOND = 10
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
_SHARED = ("/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices")
_PROTOBUF = {"Accept": "application/vnd.kubernetes.protobuf"}


class FakeKubelet:
    def __init__(self, number, session):
        self.name = reports.node_name(number)
        self._number, self._session = number, session
        self._deleted = {}  # an event for each pod, by UID
        self._addresses = {}
        self._watching = set()

    @property
    def is_settled(self):
        return len(self._watching) == len(_SHARED) + 1

    async def run(self):
        await self._request("POST", "/api/v1/nodes", reports.node(self._number))
        async with asyncio.TaskGroup() as self._tasks:
            self._tasks.create_task(self._renew_lease())
            while "podCIDR" not in (spec := (await self._request("GET", f"/api/v1/nodes/{self.name}"))["spec"]):  # noqa: ASYNC110
                await asyncio.sleep(1)
            self._pod_cidr = spec["podCIDR"]
            for path in _SHARED:
                self._tasks.create_task(self._repeat(self._watch_shared, path))
            await self._repeat(self._watch_pods, f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self.name}")

    async def _request(self, method, path, body=None):
        """Retry until the server has accepted or finally rejected the request."""
        media_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        while True:
            with contextlib.suppress(aiohttp.ClientError, OSError):
                async with self._session.request(
                    method, path, json=body, headers={"Content-Type": media_type}
                ) as reply:
                    assert reply.status not in (400, 422), await reply.text()
                    if reply.status < 429:
                        return await reply.json()
            await asyncio.sleep(1)

    async def _repeat(self, watch, path):
        while True:
            with contextlib.suppress(aiohttp.ClientError, OSError):
                await watch(path)
            self._watching.discard(path)
            await asyncio.sleep(1)

    async def _renew_lease(self):
        lease = {"metadata": {"name": self.name}, "spec": {"holderIdentity": self.name, "leaseDurationSeconds": 40}}
        lease = await self._request("POST", _LEASES, lease)
        while True:
            if lease["kind"] != "Lease":  # a conflict after a retry
                lease = await self._request("GET", f"{_LEASES}/{self.name}")
            lease["spec"]["renewTime"] = reports.timestamp().replace("Z", ".000000Z")
            lease = await self._request("PUT", f"{_LEASES}/{self.name}", lease)
            await asyncio.sleep(10)

    async def _watch_shared(self, path):
        revision = (await self._request("GET", f"{path}?limit=1"))["metadata"]["resourceVersion"]
        url = f"{path}?watch=true&resourceVersion={revision}"
        async with self._session.get(url, headers=_PROTOBUF, raise_for_status=True) as reply:
            self._watching.add(path)
            while await reply.content.readany():
                pass

    async def _watch_pods(self, path):
        async with self._session.get(f"{path}&watch=true&resourceVersion=0", raise_for_status=True) as reply:
            self._watching.add(path)
            async for line in reply.content:
                event = json.loads(line)
                if event["type"] in ("ADDED", "MODIFIED"):
                    self._accept_pod(event["object"])

    def _accept_pod(self, pod):
        uid = pod["metadata"]["uid"]
        if uid not in self._deleted:
            self._deleted[uid] = asyncio.Event()
            self._tasks.create_task(self._run_pod(pod))
        if "deletionTimestamp" in pod["metadata"]:
            self._deleted[uid].set()

    async def _run_pod(self, pod):
        subject = {"kind": "Pod", "apiVersion": "v1", **{key: pod["metadata"][key] for key in ("name", "uid")}}
        namespace, uid, host_ip = pod["metadata"]["namespace"], subject["uid"], reports.node_ip(self._number)
        path = f"/api/v1/namespaces/{namespace}/pods/{subject['name']}"
        token = f"/api/v1/namespaces/{namespace}/serviceaccounts/default/token"
        await asyncio.gather(
            self._request("PATCH", f"{path}/status", {"status": reports.pod_status(pod, host_ip)}),
            self._request("POST", token, {"spec": {"boundObjectRef": subject}}),
        )
        address = self._addresses[uid] = reports.free_address(self._pod_cidr, set(self._addresses.values()))
        await self._request("PATCH", f"{path}/status", {"status": reports.pod_status(pod, host_ip, address)})
        await self._record(namespace, subject, reports.START_EVENTS)
        pod.clear()
        await self._deleted[uid].wait()
        await asyncio.sleep(reports.STOP_SECONDS)
        await self._record(namespace, subject, reports.STOP_EVENTS)
        await self._request("DELETE", path, {"gracePeriodSeconds": 0})
        del self._addresses[uid]

    async def _record(self, namespace, subject, events):
        for reason, message in events:
            event = {
                "metadata": {"generateName": f"{subject['name']}-"},
                "involvedObject": {**subject, "namespace": namespace},
                "type": "Normal",
                "reason": reason,
                "message": message,
            }
            await self._request("POST", f"/api/v1/namespaces/{namespace}/events", event)


async def main(credentials, count):
    connector = aiohttp.TCPConnector(ssl=access.ssl_context(credentials), limit=0, keepalive_timeout=60)
    session = aiohttp.ClientSession(credentials.servers[0], connector=connector, timeout=aiohttp.ClientTimeout())
    async with session, asyncio.TaskGroup() as tasks:
        powered = {}
        for number in range(count):
            node = FakeKubelet(number, session)
            powered[node] = tasks.create_task(node.run())
            await asyncio.sleep(1 / _JOINS_PER_SECOND)
        while order := await asyncio.to_thread(sys.stdin.readline):
            if order.startswith("off"):
                for _ in range(int(order.split()[1])):
                    powered.popitem()[1].cancel()
            print(sum(each.is_settled for each in powered), flush=True)
        for task in powered.values():
            task.cancel()


if __name__ == "__main__":
    gc.set_threshold(100_000, 50, 100)
    asyncio.run(main(access.load([Path(sys.argv[1])]), int(sys.argv[2])))
