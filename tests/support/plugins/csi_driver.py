"""A CSI node plugin whose volumes are directories that all hosts share. It records every breach of the protocol.

A raw block volume's handle is the name of a device in /dev.
"""

from __future__ import annotations

import ctypes
from pathlib import Path

from tests.support.plugins.server import DIRECTORY, KUBELET, pb, serve, serve_registration

NAME, NODE = "test.csi.example.com", DIRECTORY.name
DATA = DIRECTORY.parent / "data"
_libc = ctypes.CDLL(None, use_errno=True)
_MS_BIND = 0x1000


def mounts():
    return [line.split()[3:5] for line in Path("/proc/self/mountinfo").read_text().splitlines()]


def is_mounted(path):
    return any(point == path for _, point in mounts())


def bind(source, path):
    if not is_mounted(path):
        assert _libc.mount(str(source).encode(), path.encode(), None, _MS_BIND, None) == 0, ctypes.get_errno()


def unmount(path):
    if is_mounted(path):
        assert _libc.umount(path.encode()) == 0, ctypes.get_errno()


def stage(request):
    assert Path(request.path).is_dir(), "the staging directory is missing"
    assert request.publish_context["node"] == NODE, "the volume is not attached here"
    (DATA / request.volume).mkdir(parents=True, exist_ok=True)
    bind(DATA / request.volume, request.path)


def publish(request):
    assert Path(request.path).parent.is_dir(), "the target's parent is missing"
    if request.context["csi.storage.k8s.io/ephemeral"] == "true":
        assert not request.staging, "an inline volume is staged"
        (DATA / request.volume).mkdir(parents=True, exist_ok=True)
        (DATA / request.volume / "greeting").write_text(request.context["greeting"])
    else:
        assert is_mounted(request.staging), "the volume is not staged"
    if request.capability.HasField("block"):
        Path(request.path).touch()
        bind(f"/dev/{request.volume}", request.path)
    else:
        Path(request.path).mkdir(exist_ok=True)
        bind(DATA / request.volume, request.path)


def unstage(request):
    others = [point for root, point in mounts() if f"/data/{request.volume}/" in f"{root}/" and point != request.path]
    assert not others, f"the volume is still mounted at {others}"
    unmount(request.path)


def expand(request):
    assert is_mounted(request.path) and is_mounted(request.staging), "the volume is not published"


if __name__ == "__main__":
    socket = KUBELET / "plugins/test/csi.sock"
    info = pb.NodeInfo(node_id=f"id-{NODE}", max_volumes=20, topology={"segments": {f"{NAME}/rack": NODE}})
    driver = serve(
        socket,
        "csi.v1.Node",
        NodeGetInfo=(pb.Empty, lambda _: info),
        NodeGetCapabilities=(
            pb.Empty,
            lambda _: pb.Capabilities(entries=[{"rpc": {"value": n}} for n in (1, 2, 3, 5)]),
        ),
        NodeStageVolume=(pb.Stage, stage),
        NodePublishVolume=(pb.Publish, publish),
        NodeExpandVolume=(pb.Expand, expand),
        NodeGetVolumeStats=(pb.VolumePath, lambda _: pb.Stats(usage=[{"available": 3000, "total": 5000, "unit": 1}])),
        NodeUnpublishVolume=(pb.VolumePath, lambda request: unmount(request.path)),
        NodeUnstageVolume=(pb.VolumePath, unstage),
    )
    serve_registration(type="CSIPlugin", name=NAME, endpoint=str(socket), versions=["1.0.0"]).wait_for_termination()
