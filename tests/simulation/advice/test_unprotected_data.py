"""Tests of the advice for data that the backups leave out."""

from __future__ import annotations

import json

from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY
from tests.support.problems.advice import fixes, workload


@fixes("DataNotBackedUp")
async def test_host_path_is_a_problem_until_it_is_excluded(operating, autojump_clock):
    async with operating() as operator:
        volume, mount = {"name": "data", "hostPath": {"path": "/srv/data"}}, {"name": "data", "mountPath": "/data"}
        await operator.apply(workload(volumes=[volume], volumeMounts=[mount]))
        await operator.until_healthy()
        target = json.dumps({"address": "file:///target", "since": operator.world.clock.now().isoformat()})
        metadata = {"name": TARGET_KEY.name, "namespace": TARGET_KEY.namespace}
        await operator.apply(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {TARGET_FIELD: target}}
        )
        await operator.fix("DataNotBackedUp")
        assert "Not backed up: host path /srv/data" in await operator.run("status --check")
