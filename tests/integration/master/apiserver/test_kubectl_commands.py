"""Tests of real kubectl commands that need no node."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

CONTROLLER = {
    "apiVersion": "v1",
    "kind": "ReplicationController",
    "metadata": {"name": "primary", "labels": {"app": "p"}},
    "spec": {"replicas": 1, "selector": {"app": "p"}, "template": {"metadata": {"labels": {"app": "p"}}}},
}


async def shown(kubectl: Kubectl, *words: str, **how: Any) -> str:
    return (await kubectl(*words, **how)).stdout.strip()


@pytest.mark.conformance("Kubectl, check version v1", "Kubectl, cluster info", "Kubectl, version")
async def test_api_versions_cluster_info_and_version(api: Api, tmp_path: Path) -> None:
    async with kubectl_for(api, tmp_path) as kubectl:
        assert "v1" in (await shown(kubectl, "api-versions")).split()
        assert "Kubernetes control plane" in await shown(kubectl, "cluster-info")
        versions = json.loads(await shown(kubectl, "version", "-o", "json"))
    for side in ("clientVersion", "serverVersion"):
        assert {"major", "minor", "gitVersion", "gitCommit", "platform"} <= versions[side].keys()


@pytest.mark.conformance(
    "Kubectl, label update",
    "Kubectl, patch to annotate",
    "Kubectl, replace",
    "Kubectl, run pod",
    "Kubectl, server-side dry-run Pod",
)
async def test_run_patch_replace_and_label_a_pod(api: Api, tmp_path: Path) -> None:
    async def image() -> str:
        image_name: str = (await api.request("GET", f"{PODS}/one"))["spec"]["containers"][0]["image"]
        return image_name

    async with kubectl_for(api, tmp_path) as kubectl:
        await kubectl("run", "one", "--image=web:1", "--restart=Never")
        created = await api.request("GET", f"{PODS}/one")
        assert (await image(), created["spec"]["restartPolicy"]) == ("web:1", "Never")

        change = '{"spec":{"containers":[{"name":"one","image":"web:2"}]}}'
        await kubectl("patch", "pod", "one", "-p", change, "--dry-run=server")
        assert await image() == "web:1"
        created["spec"]["containers"][0]["image"] = "web:3"
        await kubectl("replace", "-f", "-", stdin=json.dumps(created))
        assert await image() == "web:3"

        await kubectl("label", "pod", "one", "testing=yes")
        assert await shown(kubectl, "get", "pods", "-l", "testing=yes", "-o", "name") == "pod/one"
        await kubectl("label", "pod", "one", "testing-")
        assert await shown(kubectl, "get", "pods", "-l", "testing", "-o", "name") == ""
        await kubectl("patch", "pod", "one", "-p", '{"metadata":{"annotations":{"x":"y"}}}')
        assert await shown(kubectl, "get", "pod", "one", "-o", "jsonpath={.metadata.annotations.x}") == "y"


@pytest.mark.conformance("Kubectl, create service, replication controller", "Kubectl, describe pod or rc")
async def test_expose_and_describe_a_replication_controller(api: Api, tmp_path: Path) -> None:
    template = {**CONTROLLER["spec"]["template"], "spec": pod()["spec"]}  # type: ignore[index]
    controller = {**CONTROLLER, "spec": {**CONTROLLER["spec"], "template": template}}  # type: ignore[dict-item]
    await api.request("POST", PODS, pod("p"))
    async with kubectl_for(api, tmp_path) as kubectl:
        await kubectl("create", "-f", "-", stdin=json.dumps(controller))
        await kubectl("expose", "rc", "primary", "--name=rm2", "--port=1234", "--target-port=6379")
        await kubectl("expose", "service", "rm2", "--name=rm3", "--port=2345", "--target-port=6379")
        ports = "jsonpath={.spec.ports[0].port} {.spec.ports[0].targetPort} {.spec.selector.app}"
        assert await shown(kubectl, "get", "service", "rm2", "-o", ports) == "1234 6379 p"
        assert await shown(kubectl, "get", "service", "rm3", "-o", ports) == "2345 6379 p"
        for what, words in {
            "pod/p": ("Name: p", "Namespace: default", "Labels: app=p", "Status: Pending", "Image: registry/main:1"),
            "rc/primary": ("Name: primary", "Selector: app=p", "Replicas: 0 current / 1 desired", "Pod Template:"),
            "service/rm2": ("Name: rm2", "Selector: app=p", "Type: ClusterIP", "Port: <unset> 1234/TCP"),
            "namespace/default": ("Name: default", "Status: Active"),
        }.items():
            output = " ".join((await shown(kubectl, "describe", what)).split())
            assert [word for word in words if word not in output] == []


@pytest.mark.conformance("Kubectl, proxy port zero", "Kubectl, proxy socket")
async def test_proxy_on_a_unix_socket_and_on_port_zero(api: Api, tmp_path: Path) -> None:
    socket = tmp_path / "socket"
    async with kubectl_for(api, tmp_path) as kubectl, trio.open_nursery() as nursery:
        for way in (f"--unix-socket={socket}", "--port=0"):
            process = await kubectl.start(nursery, "proxy", way)
            assert process.stdout is not None
            line = (await process.stdout.receive_some()).decode()
            assert "Starting to serve on " in line
            place = line.split()[-1]
            if way == "--port=0":
                host, port = place.rsplit(":", 1)
                stream: trio.abc.Stream = await trio.open_tcp_stream(host, int(port))
            else:
                stream = await trio.open_unix_socket(str(socket))
            async with stream:
                await stream.send_all(b"GET /api/ HTTP/1.0\r\nHost: localhost\r\n\r\n")
                answer = b""
                while piece := await stream.receive_some():
                    answer += piece
            assert json.loads(answer.partition(b"\r\n\r\n")[2])["versions"] == ["v1"]
            process.terminate()
