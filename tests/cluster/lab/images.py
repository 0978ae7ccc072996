"""Build images from busybox offline, and push them to a registry.

An image is a layer, a configuration and a manifest in OCI format. It is built in memory, and the same input gives the
same digests. ``python -m tests.cluster.lab.images REGISTRY`` builds all images and pushes them over plain HTTP. It uses
only the standard library, so it runs in any host. Sources: OCI image specification 1.0, distribution 1.0.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import platform
import sys
import tarfile
import urllib.request
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

_BUSYBOX = Path("/bin/busybox")
_APPLETS = """
[ awk base64 basename cat chmod chown cp cut date dd df dirname du echo egrep env expr false find grep gunzip gzip head
hostname httpd id ip kill ln ls md5sum mkdir mknod mktemp mount mv nc netstat nproc nslookup od pidof ping printf ps pwd
readlink realpath rm rmdir route sed seq sh sha256sum sleep sort stat stty sync tail tar tee test time timeout top touch
tr true tty udhcpc umount uname uniq unlink uptime usleep vi watch wc wget which whoami xargs yes
"""
_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
_HISTORY_ENTRY = {"created": "2020-01-01T00:00:00Z"}  # Podman builds only on an image with one entry for each layer

_WHO = """\
#!/bin/sh
echo "Content-Type: text/plain"
echo
echo "$(hostname) $REMOTE_ADDR"
"""


@dataclass(frozen=True)
class Image:
    """An OCI image. ``blobs`` maps digests to the layers and the configuration, and ``manifest`` is JSON."""

    name: str
    tag: str
    blobs: Mapping[str, bytes]
    manifest: bytes

    @property
    def digest(self) -> str:
        return _digest(self.manifest)


def busybox() -> Image:
    """Return ``busybox:1``, which has a shell and small tools and runs ``sh`` by default."""
    return build("busybox", "1", busybox_files(), cmd=["sh"])


def web() -> Image:
    """Return ``web:1``, an HTTP server on port 8080.

    ``/cgi-bin/who`` returns its hostname and the client's address, ``/healthz`` returns ok, and ``/`` returns the image
    name. ``web:2``, which is for rolling updates, differs only in that name.
    """
    return _web("1")


def web2() -> Image:
    return _web("2")


def build(
    name: str,
    tag: str,
    files: Mapping[str, tuple[bytes, int]],
    *,
    links: Mapping[str, str] | None = None,
    cmd: Sequence[str] = (),
    env: Sequence[str] = ("PATH=/bin",),
    volumes: Sequence[str] = (),
    health_check: Mapping[str, object] | None = None,
) -> Image:
    """Build an image from ``files`` (path -> (content, mode)) and ``links`` (path -> target).

    The default links are busybox's applets.
    """
    layer_tar = _tar(files, _applet_links() if links is None else links)
    layer = gzip.compress(layer_tar, compresslevel=1, mtime=0)
    declared: dict[str, object] = {"Volumes": {path: {} for path in volumes}} if volumes else {}
    declared |= {"Healthcheck": health_check} if health_check else {}
    config = _json(
        {
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine()),
            "os": "linux",
            "config": {"Env": list(env), "Cmd": list(cmd), "WorkingDir": "/", **declared},
            "rootfs": {"type": "layers", "diff_ids": [_digest(layer_tar)]},
            "history": [_HISTORY_ENTRY],
        }
    )
    manifest = _json(
        {
            "schemaVersion": 2,
            "mediaType": _MANIFEST,
            "config": _descriptor("application/vnd.oci.image.config.v1+json", config),
            "layers": [_descriptor("application/vnd.oci.image.layer.v1.tar+gzip", layer)],
        }
    )
    return Image(name, tag, {_digest(layer): layer, _digest(config): config}, manifest)


def stack(
    name: str,
    tag: str,
    base: Image,
    more: Sequence[Mapping[str, tuple[bytes, int]]],
    *,
    cmd: Sequence[str] = (),
    keeps_volumes: bool = True,
) -> Image:
    """Return ``base`` with one additional layer for each set of files in ``more``, and optionally another command."""
    manifest = json.loads(base.manifest)
    config = json.loads(base.blobs[manifest["config"]["digest"]])
    config["config"] |= {"Cmd": list(cmd)} if cmd else {}
    config["config"] |= {} if keeps_volumes else {"Volumes": {}}
    blobs = {layer["digest"]: base.blobs[layer["digest"]] for layer in manifest["layers"]}
    for files in more:
        layer_tar = _tar(files, {})
        layer = gzip.compress(layer_tar, compresslevel=1, mtime=0)
        blobs[_digest(layer)] = layer
        config["rootfs"]["diff_ids"].append(_digest(layer_tar))
        config["history"].append(_HISTORY_ENTRY)
        manifest["layers"].append(_descriptor("application/vnd.oci.image.layer.v1.tar+gzip", layer))
    encoded = _json(config)
    blobs[_digest(encoded)] = encoded
    manifest["config"] = _descriptor("application/vnd.oci.image.config.v1+json", encoded)
    return Image(name, tag, blobs, _json(manifest))


def push(image: Image, registry: str) -> None:
    """Push the image to ``registry`` (host:port). Failures raise urllib's errors."""
    base = f"http://{registry}/v2/{image.name}"
    for digest, blob in image.blobs.items():
        with _request("POST", f"{base}/blobs/uploads/") as answer:
            place = answer.headers["Location"]
        joint = "&" if "?" in place else "?"
        with _request("PUT", f"{place}{joint}digest={digest}", blob, "application/octet-stream"):
            pass
    with _request("PUT", f"{base}/manifests/{image.tag}", image.manifest, _MANIFEST):
        pass


def _web(tag: str) -> Image:
    page = f"web:{tag}\n".encode()
    files = {
        **busybox_files(),
        "www/index.html": (page, 0o644),
        "www/healthz": (b"ok\n", 0o644),
        "www/cgi-bin/who": (_WHO.encode(), 0o755),
    }
    return build("web", tag, files, cmd=["httpd", "-f", "-p", "8080", "-h", "/www"])


def busybox_files() -> dict[str, tuple[bytes, int]]:
    return {
        "bin/busybox": (_BUSYBOX.read_bytes(), 0o755),
        "etc/passwd": (b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n", 0o644),
        "etc/group": (b"root:x:0:\nnogroup:x:65534:\n", 0o644),
        "tmp/.keep": (b"", 0o644),
        "root/.keep": (b"", 0o644),
    }


def _applet_links() -> dict[str, str]:
    return {f"bin/{applet}": "busybox" for applet in _APPLETS.split()}


def _tar(files: Mapping[str, tuple[bytes, int]], links: Mapping[str, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for directory in sorted({str(p) for path in [*files, *links] for p in Path(path).parents if str(p) != "."}):
            entry = tarfile.TarInfo(directory)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777 if directory == "tmp" else 0o755
            archive.addfile(entry)
        for path, (content, mode) in sorted(files.items()):
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), mode
            archive.addfile(entry, io.BytesIO(content))
        for path, target in sorted(links.items()):
            entry = tarfile.TarInfo(path)
            entry.type, entry.linkname, entry.mode = tarfile.SYMTYPE, target, 0o777
            archive.addfile(entry)
    return buffer.getvalue()


def _request(method: str, url: str, body: bytes = b"", media_type: str = "") -> Any:
    headers = {"Content-Type": media_type} if media_type else {}
    return urllib.request.urlopen(urllib.request.Request(url, data=body, headers=headers, method=method), timeout=20)


def _descriptor(media_type: str, content: bytes) -> dict[str, str | int]:
    return {"mediaType": media_type, "digest": _digest(content), "size": len(content)}


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def main(registry: str) -> None:
    for image in (busybox(), web(), web2()):
        push(image, registry)
        print(f"{registry}/{image.name}:{image.tag}")


if __name__ == "__main__":
    main(sys.argv[1])
