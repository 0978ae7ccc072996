"""Usage: python -m tests.demo up [--keep] | down

Run a demo cluster of three masters and two workers on this machine.

``up`` runs the demo and then removes the cluster. ``up --keep`` leaves the cluster running until you run ``down``. The
demo requires root and the Debian packages listed in the Makefile. ``make demo`` installs them and runs the demo.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
import time

from tests.cluster import api
from tests.cluster.cluster import Cluster
from tests.cluster.lab import CommandFailed, Lab, LabFailed, record, traces
from tests.demo import kept, story
from tests.support.isolation import IsolationError

TOOLS = ("podman", "crun", "catatonit", "nft", "ip", "nsenter", "unshare", "docker-registry", "conntrack", "curl")
MASTERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2")
KEPT_AS = "demo"
PATIENCE = 5


def up(keep: bool) -> int:
    missing = [tool for tool in TOOLS if shutil.which(tool, path="/usr/sbin:/sbin:/usr/bin:/bin") is None]
    if os.geteuid() != 0 or missing:
        print(
            f"The demo requires root and these tools: {', '.join(missing or TOOLS)}. Run `make demo` as root to "
            "install any that are missing."
        )
        return 1
    if record.kept(KEPT_AS):
        print("A demo cluster is already running. Run `make demo-down` to remove it.")
        return 1
    started = time.perf_counter()
    api.patience = PATIENCE
    listener = kept.listen() if keep else None
    lab = Lab(hosts=[*MASTERS, *WORKERS], registry=True, keep=KEPT_AS if keep else "")
    try:
        with lab, Cluster(lab, MASTERS, WORKERS) as cluster:
            story.tell(cluster)
            if listener is not None:
                kept.explain(cluster, listener)
    except (AssertionError, CommandFailed, IsolationError, LabFailed) as error:
        print(f"\nThe demo failed: {error}", file=sys.stderr)
        return 1
    return 0 if keep else report_cleanup([lab.id], started)


def down() -> int:
    started, lab_ids = time.perf_counter(), record.kept(KEPT_AS)
    for lab_id in lab_ids:
        record.take_down(lab_id)
    if not lab_ids:
        print("No demo cluster is running.")
        return 0
    return report_cleanup(lab_ids, started)


def report_cleanup(lab_ids: list[str], started: float) -> int:
    left = [trace for lab_id in lab_ids for trace in traces(lab_id)]
    if left:
        print("\nCleanup is incomplete. These resources remain:\n  " + "\n  ".join(left), file=sys.stderr)
        return 1
    print("\nRemoved the demo cluster. No processes, namespaces, mounts, nftables tables, containers or files remain.")
    print(f"Total time: {time.perf_counter() - started:.1f} s")
    return 0


# Exit through SystemExit on SIGTERM, so that the hosts are cleaned up.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

match sys.argv[1:]:
    case ["up", *options] if options in ([], ["--keep"]):
        sys.exit(up(keep=bool(options)))
    case ["down"]:
        sys.exit(down())
    case _:
        print(__doc__, file=sys.stderr)
        sys.exit(2)
