"""Benchmark of the downtime of `compose up --from-docker`, against `docker compose restart`.

    python -m tests.bench.from_docker [--mib 1024]

A client outside the host writes to PostgreSQL without pause through its published port. Each transaction inserts a row
and updates a random page of the large table, so that every file of it changes. The downtime is the longest time between
two acknowledged transactions. The benchmark fails if an acknowledged row is missing afterwards.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import random
import socket
import statistics
import struct
import threading
import time
from collections.abc import Callable

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Lab
from tests.cluster.lab.inside import entered
from tests.support.docker_engine import ENVIRONMENT, DockerEngine

TARGET_SECONDS = 10
_RESTARTS, _SECONDS, _PAGES_PER_MIB = 3, 900, 128
_DIRECTORY = "/root/shop"
_FILE = """\
services:
  db:
    image: postgres:bench
    user: "999:999"
    restart: unless-stopped
    stop_signal: SIGINT  # as in the official image
    shm_size: 256m
    command: postgres -D /data/db -h 0.0.0.0 -k /tmp
    ports: ["5432:5432"]
    volumes: ["data:/data"]
volumes:
  data:
"""
_INITIALIZE = "initdb -D /data/db -U postgres && echo 'host all all all trust' >>/data/db/pg_hba.conf"
_FILL = """\
create table rows (id int);
create table filler (n int, text char(7000));
alter table filler alter text set storage plain;
insert into filler select n, repeat(md5(n::text), 218) from generate_series(1, {pages}) n;
alter table filler add primary key (n);
"""


class Writer(threading.Thread):
    """A minimal client, because starting psql for each row would be the bottleneck. Source: PostgreSQL's protocol 3."""

    def __init__(self, lab: Lab, address: str, pages: int) -> None:
        super().__init__(daemon=True)
        self._lab, self._address, self._pages = lab, address, pages
        self.stopped = threading.Event()
        self.acknowledged: dict[int, float] = {}
        self._ids = itertools.count()

    def run(self) -> None:
        with entered(self._lab.segment):
            while not self.stopped.wait(0.02):
                with contextlib.suppress(OSError), socket.create_connection((self._address, 5432), 0.2) as server:
                    server.settimeout(5)
                    self._write_rows(server)

    def _write_rows(self, server: socket.socket) -> None:
        with server.makefile("rb") as responses:

            def send(kind: bytes, body: bytes) -> None:
                server.sendall(kind + struct.pack("!I", len(body) + 4) + body)
                while len(head := responses.read(5)) == 5 and head[:1] != b"E":
                    responses.read(struct.unpack("!I", head[1:])[0] - 4)
                    if head[:1] == b"Z":
                        return
                raise ConnectionError

            send(b"", struct.pack("!I", 3 << 16) + b"user\0postgres\0\0")
            while not self.stopped.wait(0.005):
                row, page = next(self._ids), random.randint(1, self._pages)
                send(
                    b"Q", f"insert into rows values ({row}); update filler set text = {row} where n = {page}\0".encode()
                )
                self.acknowledged[row] = time.monotonic()

    def downtime_of(self, work: Callable[[], object]) -> float:
        self._wait_for_rows()
        first = len(self.acknowledged) - 1
        work()
        self._wait_for_rows()
        times = list(self.acknowledged.values())[first:]
        return round(max(later - earlier for earlier, later in itertools.pairwise(times)), 2)

    def _wait_for_rows(self) -> None:
        wanted = len(self.acknowledged) + 200
        until("rows are stored", lambda: len(self.acknowledged), holds=lambda count: count >= wanted, seconds=_SECONDS)


def _start_database(docker: DockerEngine, pages: int) -> None:
    image = database_images.build(f"postgres:{database_images.OLD_POSTGRES}")
    manifest = json.loads(image.manifest)
    (path,) = json.loads(image.blobs[manifest["config"]["digest"]])["config"]["Env"]
    (archive := docker.host.directory / "postgres.tar.gz").write_bytes(image.blobs[manifest["layers"][0]["digest"]])
    docker.run("import", "--change", f"ENV {path}", str(archive), "postgres:bench")
    docker.host.write(f"{_DIRECTORY}/compose.yaml", _FILE)
    docker.compose("run", "--rm", "--user=0", "db", "chown", "999:999", "/data", cwd=_DIRECTORY)
    docker.compose("run", "--rm", "db", "sh", "-c", _INITIALIZE, cwd=_DIRECTORY)
    docker.compose("up", "-d", cwd=_DIRECTORY)
    psql = ("exec", "-i", "shop-db-1", "psql", "-h", "/tmp", "-U", "postgres", "-v", "ON_ERROR_STOP=1")
    until("the server starts", lambda: docker.run(*psql, check=False).returncode, holds=lambda code: code == 0)
    docker.run(*psql, input=f"{_FILL.format(pages=pages)} checkpoint;", timeout_seconds=_SECONDS)


def measure(mib: int) -> dict[str, object]:
    with Lab(hosts=("one",)) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        docker = DockerEngine(lab["one"]).start()
        _start_database(docker, mib * _PAGES_PER_MIB)
        writer = Writer(lab, docker.host.ip, mib * _PAGES_PER_MIB)
        writer.start()

        def move() -> None:
            command = [ORCHESTR8, "compose", "up", "--from-docker", "--yes", f"--kubeconfig={cluster.kubeconfig}"]
            print(docker.host.run(command, env=ENVIRONMENT, cwd=_DIRECTORY, timeout_seconds=_SECONDS).stdout)

        try:
            restarts = [writer.downtime_of(lambda: docker.compose("restart", cwd=_DIRECTORY)) for _ in range(_RESTARTS)]
            moved = writer.downtime_of(move)
        finally:
            writer.stopped.set()
            writer.join()
        psql = ("exec", "-n", "shop", "deploy/db", "--", "psql", "-h", "/tmp", "-U", "postgres", "-Atc")
        lost = writer.acknowledged.keys() - set(map(int, cluster.cli(*psql, "select id from rows").split()))
        assert not lost, f"{len(lost)} acknowledged rows are missing"
        return {
            "database": cluster.cli(*psql, "select pg_size_pretty(pg_database_size('postgres'))").strip(),
            "class": cluster.cli("get", "pvc/data", "-n", "shop", "-o", "jsonpath={.spec.storageClassName}"),
            "acknowledged_rows": len(writer.acknowledged),
            "lost_rows": len(lost),
            "restart_seconds": restarts,
            "move_seconds": moved,
            "more_seconds": round(moved - statistics.median(restarts), 2),
            "target_seconds": TARGET_SECONDS,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    print(json.dumps(measure(parser.parse_args().mib), indent=2))


if __name__ == "__main__":
    main()
