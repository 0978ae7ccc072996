"""Benchmark of `orchestr8 clone`, against copying the same volume by hand with `cp -a` and `sync`.

    python -m tests.bench.clone [--rounds 3] [--mib 1024]

The data is random, on a `disk` volume. By hand, it goes into a directory on the same disk. The clone is timed as a
whole command, without the start of its pods, which copying by hand does not include either. Both read from the disk:
a snapshot's files are never in the page cache, so the volume's files are dropped from it.
"""

from __future__ import annotations

import argparse
import json
import statistics
import time
from collections.abc import Callable

from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry
from tests.cluster.manifests import container, deployment
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, mount

TARGET_RATIO = 1.3
_FILE_MIB, _SECONDS = 16, 600
_COPY = 'cp -a "$1/." "$2" && sync -f "$2"'
_SETTLE = 'sync -f "$1" "${2%/*}"; for file in "$1"/*; do dd if="$file" iflag=nocache count=0; done'


def _timed(work: Callable[..., object], *arguments: object) -> float:
    started = time.monotonic()
    work(*arguments, timeout_seconds=_SECONDS)
    return round(time.monotonic() - started, 2)


def measure(rounds: int, mib: int) -> dict[str, list[float]]:
    seconds: dict[str, list[float]] = {"copy": [], "clone": []}
    with Lab(hosts=("one",), registry=True) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        with space(cluster.api, "shop") as shop:
            volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
            app = deployment(
                "app", replicas=1, containers=[container(volumeMounts=[mount("data", "/d")])], volumes=volumes
            )
            shop.create(claim("data", f"{mib * 3 // 2 + 512}Mi", storageClassName="disk"), app)
            shop.live_pods("app", 1, seconds=_SECONDS)
            count = max(mib // _FILE_MIB, 1)
            fill = f"for n in $(seq {count}); do dd if=/dev/urandom of=/d/$n bs=1M count={_FILE_MIB} conv=fsync; done"
            cluster.cli("exec", "-n", "shop", "deploy/app", "--", "sh", "-ec", fill, timeout_seconds=_SECONDS)
            (volume,) = cluster.api.items("/api/v1/persistentvolumes")
            host, by_hand = cluster.workers[0], str(lab.directory / "by-hand")
            paths = ["sh", volume["spec"]["local"]["path"], by_hand]
            copy, settle = (["sh", "-ec", script, *paths] for script in (_COPY, _SETTLE))
            for index in range(rounds):
                host.run(settle)
                seconds["copy"].append(_timed(host.run, copy))
                assert len(host.run(["ls", by_hand]).stdout.split()) == count
                host.run(["rm", "-r", by_hand])
                host.run(settle)
                seconds["clone"].append(_timed(cluster.cli, "clone", "shop", name := f"copy-{index}", "--timeout=0"))
                cluster.cli("rollout", "status", "deploy/app", "-n", name, timeout_seconds=_SECONDS)
                assert len(cluster.cli("exec", "-n", name, "deploy/app", "--", "ls", "/d").split()) == count
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mib", type=int, default=1024)
    seconds = measure(**vars(parser.parse_args()))
    medians = {name: statistics.median(each) for name, each in seconds.items()}
    summary = {"ratio": round(medians["clone"] / medians["copy"], 2), "target_ratio": TARGET_RATIO}
    print(json.dumps({"seconds": seconds, "medians": medians} | summary, indent=2))


if __name__ == "__main__":
    main()
