"""Benchmark of the time from a push to the new response, against `podman build` of the same change.

    python -m tests.bench.push [--rounds 5] [--base-mb 150]

The clock starts when the git server has the commit and calls the webhook. It stops when the Ingress proxy serves the
new page. The first release fills the caches and is not counted.
"""

from __future__ import annotations

import argparse
import json
import random
import re
import statistics
import time

from tests.bench.deploy import BASE, DOCKERFILE
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images import archives
from tests.cluster.lab import Lab, images
from tests.support.git_server import Repository, git_server

TARGET_SECONDS = 2.0
_POLL_SECONDS, _GIVE_UP_SECONDS = 0.1, 300


def _time_build(cluster: Cluster, repository: Repository) -> float:
    started = time.monotonic()
    cluster.workers[0].run(["podman", "build", "--format=docker", "--network=host", str(repository.directory)])
    return time.monotonic() - started


def _time_push(cluster: Cluster, webhook: str, page: str) -> float:
    host, started = cluster.workers[0], time.monotonic()
    cluster.api.request("POST", webhook, {})
    request = ["curl", "-sk", "--resolve", f"shop.lab:443:{host.ip}", "https://shop.lab/"]
    while host.run(request, check=False).stdout != page:
        if time.monotonic() - started > _GIVE_UP_SECONDS:
            raise TimeoutError(cluster.cli("source", "list", "shop"))
        time.sleep(_POLL_SECONDS)
    return time.monotonic() - started


def _wait_until_idle(cluster: Cluster) -> None:
    """The end of a release would slow down the next build by hand."""
    until("the release has ended", lambda: cluster.cli("source", "list"), holds=lambda text: "Ready" in text)
    pods = "/api/v1/namespaces/default/pods"
    until("the old pod is gone", lambda: cluster.api.items(pods), holds=lambda found: len(found) == 1)


def measure(rounds: int, base_mb: int) -> dict[str, list[float]]:
    seconds: dict[str, list[float]] = {"build": [], "push": []}
    with Lab(hosts=("one",)) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        files = {f"file-{index}": (random.randbytes(100_000), 0o644) for index in range(10 * base_mb)}
        archives.oci(lab.directory / "base.tar", images.stack("base", "1", images.web(), [files]), BASE)
        cluster.cli("image", "load", str(lab.directory / "base.tar"), timeout_seconds=600)
        with git_server(lab.directory, host="10.77.0.1", inside=cluster.inside) as repository:
            repository.commit({"Dockerfile": DOCKERFILE.encode(), "index.html": b"first"})
            command = [ORCHESTR8, "deploy", repository.url, "--host=shop.lab", "--every=1h"]
            done = cluster.workers[0].run(command, env={"KUBECONFIG": str(cluster.kubeconfig)}, timeout_seconds=600)
            (webhook,) = re.findall(r"/orchestr8/v1/wake/\S+", done.stderr)
            _time_build(cluster, repository)
            for index in range(rounds):
                _wait_until_idle(cluster)
                repository.commit({"index.html": f"page {index}".encode()})
                seconds["build"].append(round(_time_build(cluster, repository), 2))
                seconds["push"].append(round(_time_push(cluster, webhook, f"page {index}"), 2))
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--base-mb", type=int, default=150)
    seconds = measure(**vars(parser.parse_args()))
    medians = {name: statistics.median(each) for name, each in seconds.items()}
    summary = {"extra_seconds": round(medians["push"] - medians["build"], 2), "target_seconds": TARGET_SECONDS}
    print(json.dumps({"seconds": seconds, "medians": medians} | summary, indent=2))


if __name__ == "__main__":
    main()
