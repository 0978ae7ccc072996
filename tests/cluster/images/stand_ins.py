"""Push a server that does nothing as NAME:17, and print its digest.

Run ``python -m tests.cluster.images.stand_ins REGISTRY NAME VERSION LIBRARY [LABEL=VALUE...]`` in a host. LIBRARY is
``musl``, or ``glibc`` for this host's own.
"""

from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path

from tests.cluster.lab import images


def _glibc_files() -> dict[str, tuple[bytes, int]]:
    mapped = {line.split()[-1] for line in Path("/proc/self/maps").read_text().splitlines()}
    (libc,), (loader,) = ([Path(each) for each in mapped if f"/{name}" in each] for name in ("libc.so", "ld-linux"))
    files = {f"{directory}/{loader.name}": (loader.read_bytes(), 0o755) for directory in ("lib", "lib64")}
    return files | {"lib/libc.so.6": (libc.read_bytes(), 0o755)}


def main(registry: str, name: str, version: str, library: str, *labels: str) -> None:
    files = {**images.busybox_files(), "version": (version.encode(), 0o644)}
    files |= {"lib/ld-musl-x86_64.so.1": (b"", 0o755)} if library == "musl" else _glibc_files()
    image = images.build(name, "17", files, cmd=["sh", "-c", "trap exit TERM; sleep 3600 & wait"])
    manifest = json.loads(image.manifest)
    config = json.loads(image.blobs.pop(manifest["config"]["digest"]))
    config["config"]["Labels"] = dict(each.split("=") for each in labels)
    digest = f"sha256:{hashlib.sha256(data := json.dumps(config).encode()).hexdigest()}"
    manifest["config"] |= {"digest": digest, "size": len(data)}
    image = images.Image(name, "17", image.blobs | {digest: data}, json.dumps(manifest).encode())
    images.push(image, registry)
    print(image.digest)


if __name__ == "__main__":
    main(*sys.argv[1:])
