"""Stand-ins for the official images, which the tests cannot pull.

Each has the users, entrypoint, volumes and stop signal of its original.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from bundle.downloads import debian_sources
from tests import ROOT
from tests.cluster.data import database_images
from tests.cluster.lab import images
from tests.install.debian import kept

_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_DEBIAN = """
debian() {
  echo "$SOURCES" | mmdebstrap --quiet --variant=essential --keyring=/usr/share/keyrings --include=$2 RELEASE $1 -
  rm -rf $1/dev/* $1/usr/share/doc $1/usr/share/locale $1/usr/share/man $1/var/cache/*
}
mkdir layers
"""
_PACK = """
for each in $(ls layers); do
  tar -C layers/$each --numeric-owner -cf $each.tar .
  sha256sum <$each.tar | cut -c-64 >$each.id
  gzip -1 $each.tar
done
rm -r layers
"""
# As root, it takes over the data directory. It then initialises an empty one from the variables, as the user postgres.
_POSTGRES_ENTRYPOINT = """#!/bin/sh -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA"; chown -R 999:999 "$PGDATA"; chmod 700 "$PGDATA"
  exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --username "$POSTGRES_USER" --pwfile /tmp/password
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
  echo "create database \\"$POSTGRES_DB\\"" | postgres --single postgres
fi
exec "$@"
"""


def downloaded(name: str, script: str, *arguments: str, release: str = "bookworm") -> Path:
    """Return the directory in which `make whole-fleet-packages` has run the shell script.

    Each directory that the script leaves in `layers` becomes a layer. `debian DIRECTORY PACKAGE,...` adds Debian's
    ``release``, and $PYTHON can import the tests' modules.
    """

    command = ["sh", "-ec", _DEBIAN.replace("RELEASE", release) + script + _PACK, name, *arguments]

    def make(directory: Path) -> None:
        print(f"preparing {name} for the fleet", flush=True)
        directory.mkdir()
        sources = "\n".join(debian_sources(release))
        environment = os.environ | {"PYTHON": sys.executable, "PYTHONPATH": str(ROOT), "SOURCES": sources}
        subprocess.run(command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, check=True)

    return kept(f"fleet-{name}", command, make, "whole-fleet-packages")


def assemble(
    name: str, layers: Sequence[Path], scripts: dict[str, str], links: dict[str, str] | None = None, **config: object
) -> images.Image:
    """Return an image with layers of ``downloaded``, the scripts and the links. ``config`` has OCI's keys."""
    files = {path: (text.encode(), 0o755) for path, text in scripts.items()}
    top = images.build("", "", files, links=links or {}, env=[_PATH])
    return _finish(top, name, layers, config)


def databases() -> list[images.Image]:
    """Return the default images of `database create`. A Compose project also runs that of PostgreSQL."""
    root = (ROOT / ".tmp/postgresql").resolve()  # Prefect needs the extension pg_trgm
    programs = database_images.with_libraries([Path("/usr/bin/setpriv"), root / "lib/pg_trgm.so"])
    files = database_images.read_files([*programs, *root.glob("share/extension/pg_trgm*")])
    files["usr/local/bin/docker-entrypoint.sh"] = (_POSTGRES_ENTRYPOINT.encode(), 0o755)
    config = {
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["postgres"],
        "Env": ["PGDATA=/var/lib/postgresql/18/docker"],
        "ExposedPorts": {"5432/tcp": {}},
        "StopSignal": "SIGINT",
    }
    postgres = images.stack("", "", database_images.build("postgres:18"), [files])
    return [
        _finish(postgres, "library/postgres:18-trixie", [], config),
        _finish(database_images.build("mariadb:1"), "library/mariadb:11.8", [], {}),
    ]


def valkey() -> images.Image:
    return _finish(database_images.build("valkey:1"), "valkey/valkey:9.0", [], {})


def _finish(top: images.Image, name: str, below: Sequence[Path], changes: dict[str, object]) -> images.Image:
    manifest, blobs = json.loads(top.manifest), dict(top.blobs)
    config = json.loads(blobs.pop(manifest["config"]["digest"]))

    def store(like: dict, blob: bytes) -> dict:
        blobs[digest := f"sha256:{hashlib.sha256(blob).hexdigest()}"] = blob
        return like | {"digest": digest, "size": len(blob)}

    for layer in reversed(below):
        manifest["layers"].insert(0, store(manifest["layers"][0], Path(f"{layer}.tar.gz").read_bytes()))
        config["rootfs"]["diff_ids"].insert(0, f"sha256:{Path(f'{layer}.id').read_text().strip()}")
        config["history"].append(config["history"][0])
    config["config"] |= changes | {"Env": [*config["config"]["Env"], *changes.get("Env", ())]}
    manifest["config"] = store(manifest["config"], json.dumps(config).encode())
    return images.Image(*name.split(":"), blobs, json.dumps(manifest).encode())
