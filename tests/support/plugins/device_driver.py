"""A device plugin and a DRA plugin. Both hand out devices through CDI files of version 0.7, as NVIDIA's do."""

from __future__ import annotations

import contextlib
import json
import time
from pathlib import Path

import grpc

from tests.support.plugins.server import DIRECTORY, KUBELET, pb, serve, serve_registration

CDI = Path("/var/run/cdi")
SOCKET = KUBELET / "device-plugins/test.sock"


def write_cdi(name, variable):
    edits = {"env": [f"{variable}=yes"], "additionalGids": [4242]}
    device = {"name": name, "annotations": {"example.com/note": "new in 0.6"}, "containerEdits": edits}
    CDI.mkdir(exist_ok=True)
    (CDI / f"{name}.json").write_text(
        json.dumps({"cdiVersion": "0.7.0", "kind": "k8s.example.com/edit", "devices": [device]})
    )
    return f"k8s.example.com/edit={name}"


def list_and_watch(request):
    while True:
        health = {name: "Unhealthy" if (DIRECTORY / f"broken-{name}").exists() else "Healthy" for name in "abc"}
        yield pb.DeviceList(devices=[{"id": name, "health": each} for name, each in health.items()])
        time.sleep(0.2)


def prefer_last(request):
    (container,) = request.containers
    return pb.ContainerIds(containers=[{"ids": container.ids[-container.size :]}])


def allocate(request):
    container = {
        "env": {"CARDS": ",".join(request.containers[0].ids)},
        "mounts": [{"source": "/etc/debian_version", "target": "/library", "read_only": True}],
        "files": [{"source": "/dev/fuse", "target": "/dev/card", "permissions": "rw"}],
        "annotations": {"cdi.k8s.io/test": write_cdi("annotated", "BY_ANNOTATION")},
        "cdi": [{"name": write_cdi("named", "BY_NAME")}],
    }
    return pb.Allocation(containers=[container])


def prepare(request):
    (claim,) = request.claims
    return pb.Prepared(claims={claim.uid: {"devices": [{"requests": ["r"], "cdi": [write_cdi(claim.uid, "CLAIMED")]}]}})


def unprepare(request):
    (claim,) = request.claims
    (CDI / f"{claim.uid}.json").unlink(missing_ok=True)
    return pb.Unprepared(claims={claim.uid: {}})


def serve_until_socket_is_removed():
    server = serve(
        SOCKET,
        "v1beta1.DevicePlugin",
        GetDevicePluginOptions=(pb.Empty, lambda _: pb.Options(pre_start=True, has_preference=True)),
        ListAndWatch=(pb.Empty, list_and_watch),
        GetPreferredAllocation=(pb.ContainerIds, prefer_last),
        Allocate=(pb.ContainerIds, allocate),
        PreStartContainer=(pb.Ids, lambda _: None),
    )
    request = pb.Register(version="v1beta1", endpoint=SOCKET.name, resource="example.com/card")
    with (
        contextlib.suppress(grpc.RpcError),
        grpc.insecure_channel(f"unix:{SOCKET.with_name('kubelet.sock')}") as channel,
    ):
        channel.unary_unary("/v1beta1.Registration/Register")(request.SerializeToString(), 5, wait_for_ready=True)
        while SOCKET.exists():
            time.sleep(0.1)
    server.stop(0).wait()


if __name__ == "__main__":
    endpoint = KUBELET / "plugins/test/dra.sock"
    methods = {"NodePrepareResources": (pb.Claims, prepare), "NodeUnprepareResources": (pb.Claims, unprepare)}
    dra = serve(endpoint, "k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin", **methods)
    registration = serve_registration(
        type="DRAPlugin", name="dra.example.com", endpoint=str(endpoint), versions=["v1.DRAPlugin"]
    )
    while True:
        serve_until_socket_is_removed()
