"""Run common kr8s operations with the kubeconfig from the environment, and fail on any unexpected result."""

from __future__ import annotations

import asyncio
import contextlib
import http.client

import kr8s.asyncio
import pytest
from kr8s.asyncio import objects

from tests.cluster.clients.objects import SAYS, page_spec, pod


async def session() -> None:
    api = await kr8s.asyncio.api()
    config_map = await objects.ConfigMap({"metadata": {"name": "c"}, "data": {"x": "1"}}, api=api)
    await config_map.create()
    await config_map.patch({"data": {"y": "2"}})
    assert (await objects.ConfigMap.get("c", api=api)).data == {"x": "1", "y": "2"}
    with pytest.raises(kr8s.ServerError) as twice:
        await config_map.create()
    assert twice.value.response is not None and twice.value.response.status_code == 409
    await config_map.delete()
    with pytest.raises(kr8s.NotFoundError):
        await objects.ConfigMap.get("c", api=api, timeout=1)
    web = await objects.Pod({**pod("web"), "spec": page_spec()}, api=api)
    await web.create()
    await web.wait("condition=Ready", timeout=40)
    async with contextlib.aclosing(web.logs(follow=True)) as lines:
        assert await anext(lines) == "started"
    done = await web.exec(list(SAYS), check=False)
    assert (done.stdout, done.stderr, done.returncode) == (b"out\n", b"err\n", 4)
    async with web.portforward(8080, local_port="auto") as port:
        assert await asyncio.to_thread(_page, port) == b"hello\n"
    assert [pod.name async for pod in api.get("pods")] == ["web"]


def _page(port: int) -> bytes:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.request("GET", "/")
    return connection.getresponse().read()


if __name__ == "__main__":
    asyncio.run(session())
