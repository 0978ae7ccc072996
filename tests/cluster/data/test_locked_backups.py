"""A test of restoring a cluster after an intruder has used the keys of its backup target."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.util.trees import remove_tree
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import Lab, registry
from tests.cluster.manifests import container, deployment
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, mount, of_claim, volume_of
from tests.support.backup.intruder import next_second, wreck_bucket
from tests.support.backup.minio_server import MinioServer


@pytest.mark.slow
def test_data_returns_from_a_wrecked_bucket_and_a_wrong_time_can_be_corrected(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    with lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster, MinioServer(tmp_path, lab) as s3:
        host = lab["h1"]

        def run_in_pod(script: str) -> str:
            """Wait for the pod, which a restore replaces."""
            command = ("exec", "deploy/notes", "--", "sh", "-c", f"{script} && echo done")
            printed = until(
                "the pod runs the script",
                lambda: cluster.cli(*command, check=False).strip(),
                holds=lambda text: text.endswith("done"),
                seconds=120,
                step=1,
            )
            return printed.removesuffix("done").strip()

        def is_saved(shown: dict) -> bool:
            return shown["isCurrent"] and shown["lock"]["lockedUntil"]

        def back_up(text: str) -> None:
            run_in_pod(f"echo {text} > /data/note")
            cluster.cli("volume", "backup", "data", timeout_seconds=180)
            show = ("backup", "target", "show", "-o", "json")
            until("the state is saved", lambda: json.loads(cluster.cli(*show)), holds=is_saved, seconds=180, step=1)

        def restore(*options: str) -> str:
            keys = ["--recovery-key-file=/root/key", "--target-keys=/root/s3"]
            command = [ORCHESTR8, "master", "init", f"--restore={s3.address}", *keys, "--with-volumes", *options]
            done = host.run(command, check=bool(options), timeout_seconds=180)
            return " ".join((done.stdout + done.stderr).split())

        def restored_note() -> str:
            here = Space(cluster.api, "default")
            until(
                "the volume is restored",
                lambda: volume_of(here, "data")["metadata"]["annotations"],
                holds=lambda annotations: RESTORE_PENDING not in annotations,
                seconds=180,
            )
            return run_in_pod("cat /data/note")

        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        keys = [f"{name}={value}" for name, value in s3.credentials.items()]
        cluster.cli("create", "secret", "generic", "s3", "-n", "kube-system", *(f"--from-literal={k}" for k in keys))
        assert "locked for 14 days" in cluster.cli("backup", "target", "set", s3.address, "--secret=s3")
        main = container(volumeMounts=[mount("data", "/data")])
        notes = deployment("notes", replicas=1, containers=[main], volumes=[of_claim("data")])
        Space(cluster.api, "default").create(claim("data"), notes)
        back_up("early")
        too_early = next_second()
        back_up("late")
        assert "Backups are locked until" in cluster.cli("backup", "target", "show")
        host.write("/root/s3", "\n".join(keys), 0o600)
        host.write("/root/key", host.run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout, 0o600)

        host.power_off()
        assert wreck_bucket(s3).refused_deletions
        for directory in ("/var/lib/orchestr8", "/etc/orchestr8"):
            remove_tree(host.path_on_disk(directory))
        host.boot()
        wrecked = s3.versions()
        (advised,) = re.findall(r"pass --at '(.*?)'", restore())
        assert s3.versions() == wrecked

        restore(f"--at={too_early.isoformat()}")
        cluster.start_master("h1")
        cluster.connect()
        cluster.join("h1", cluster.cli("token", "create", "--name=h1"))
        cluster.start_worker("h1")
        assert restored_note() == "early"

        cluster.stop("h1", "master")
        assert "warning: the target" not in restore(f"--at={advised}", "--force")
        cluster.start_master("h1")
        cluster.connect()
        assert restored_note() == "late"
