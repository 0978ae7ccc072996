"""`deploy --every` reads the labels and the C library of real images."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

from tests.cluster.api import until
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import space


def test_updates_respect_labels_and_postgresqls_c_library(cluster, settings, tmp_path):
    def push(*arguments):
        command = [sys.executable, "-m", "tests.cluster.images.stand_ins", REGISTRY, *arguments]
        return cluster.lab[REGISTRY_HOST].run(command, cwd=str(Path(__file__).parents[3])).stdout.strip()

    def digest(name):
        return own.get("Deployment", name)["spec"]["template"]["spec"]["containers"][0]["image"].partition("@")[2]

    def updates():
        found = cluster.api.items(f"/apis/ops.orchestr8.io/v1/namespaces/{own.name}/operations")
        return [each["status"] for each in found if each["status"].get("changeCause", "").startswith("automatic")]

    def wait_for(phase):
        return until(
            f"an update has {phase}", lambda: [e for e in updates() if e["phase"] == phase], holds=bool, seconds=240
        )[0]

    settings.set(registries=[{"prefix": REGISTRY, "insecure": True}])
    label = "com.centurylinklabs.watchtower.enable=false"
    server, ledger = push("followed/postgres", "1", "glibc"), push("followed/ledger", "1", "musl", label)
    services = {name: {"image": f"{REGISTRY}/followed/{name}:17"} for name in ("postgres", "ledger")}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    with space(cluster.api, "followed-tags") as own:
        cluster.cli("deploy", str(tmp_path), "--name", "office", "-n", own.name, "--every", "2s", timeout_seconds=240)
        push("followed/ledger", "2", "musl", label)
        push("followed/postgres", "2", "musl")
        assert f"has moved from {os.confstr('CS_GNU_LIBC_VERSION')} to musl" in wait_for("Failed")["message"]
        assert digest("postgres") == server
        patched = push("followed/postgres", "3", "glibc")
        wait_for("Succeeded")
        assert (digest("postgres"), digest("ledger"), len(updates())) == (patched, ledger, 2)
