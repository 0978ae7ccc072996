"""Benchmark of a first deploy and of a redeploy after a one-line change against `podman build` plus `podman run`.

    python -m tests.bench.deploy [--rounds 7] [--base-mb 150]

The two take turns going first. Each is timed until its command returns, and must then serve the new page. The first
round fills the caches and is reported separately.
"""

from __future__ import annotations

import argparse
import compileall
import json
import random
import statistics
import time
from pathlib import Path

from tests import ROOT
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images import archives
from tests.cluster.lab import Lab, images

TARGET_SECONDS = {"extra_seconds": 0.5, "first_extra_seconds": 1.5}  # before the scaling of tests.bench.everyday
BASE = "localhost/base:1"
DOCKERFILE = f"""\
FROM {BASE}
RUN echo dependencies >/installed
COPY index.html /www/
EXPOSE 8080
CMD trap 'exit 0' TERM; httpd -f -p 8080 -h /www & wait
"""
_NAMESPACE = "/api/v1/namespaces/default"


def _time_podman(cluster: Cluster, directory: Path) -> float:
    host, started = cluster.workers[0], time.monotonic()
    host.run(["podman", "build", "--format=docker", "--network=host", "--tag=plain", str(directory)])
    host.run(["podman", "run", "--detach", "--network=host", "--name=plain", "localhost/plain"])
    seconds = time.monotonic() - started
    _wait_for_page(cluster, directory, "127.0.0.1")
    host.run(["podman", "rm", "--force", "--time=0", "plain"])
    return seconds


def _time_deploy(cluster: Cluster, directory: Path) -> float:
    started = time.monotonic()
    command = [ORCHESTR8, "deploy", str(directory), "--host=shop.lab"]
    cluster.workers[0].run(command, env={"KUBECONFIG": str(cluster.kubeconfig)}, timeout_seconds=600)
    seconds = time.monotonic() - started
    (pod,) = until(
        "the old pod is gone", lambda: cluster.api.items(f"{_NAMESPACE}/pods"), holds=lambda pods: len(pods) == 1
    )
    _wait_for_page(cluster, directory, pod["status"]["podIP"])
    return seconds


def _wait_for_page(cluster: Cluster, directory: Path, address: str) -> None:
    page, request = (directory / "index.html").read_text(), ["curl", "-s", f"http://{address}:8080/"]
    until("the new page is served", lambda: cluster.workers[0].run(request, check=False).stdout, holds=page.__eq__)


def measure(rounds: int, base_mb: int) -> dict[str, list[float]]:
    compileall.compile_dir(ROOT / "orchestr8", quiet=1)  # as in an installed version
    timers = {"podman": _time_podman, "orchestr8": _time_deploy}
    seconds: dict[str, list[float]] = {name: [] for name in timers}
    with Lab(hosts=("one",)) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        files = {f"file-{index}": (random.randbytes(100_000), 0o644) for index in range(10 * base_mb)}
        archives.oci(lab.directory / "base.tar", images.stack("base", "1", images.web(), [files]), BASE)
        cluster.cli("image", "load", str(lab.directory / "base.tar"), timeout_seconds=600)
        directory = lab.directory / "shop"
        directory.mkdir()
        (directory / "Dockerfile").write_text(DOCKERFILE)
        for index in range(rounds + 1):
            for name in sorted(timers, reverse=bool(index % 2)):
                (directory / "index.html").write_text(f"{name} {index}\n")
                seconds[name].append(round(timers[name](cluster, directory), 2))
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--base-mb", type=int, default=150)
    seconds = measure(**vars(parser.parse_args()))
    medians = {name: statistics.median(each[1:]) for name, each in seconds.items()}
    report = {
        name: {"first": each[0], "redeploys": each[1:], "median": medians[name]} for name, each in seconds.items()
    }
    extra = round(medians["orchestr8"] - medians["podman"], 2)
    first_extra = round(seconds["orchestr8"][0] - seconds["podman"][0], 2)
    summary = {"extra_seconds": extra, "first_extra_seconds": first_extra, "target_seconds": TARGET_SECONDS}
    print(json.dumps(report | summary, indent=2))


if __name__ == "__main__":
    main()
