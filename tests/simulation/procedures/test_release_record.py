"""A leader of the last release can take over a release at any checkpoint, and hand it back."""

from __future__ import annotations

import subprocess
import sys

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.state import ReleaseStage
from orchestr8.master.state.concealment import reveal
from tests.simulation.procedures import projects, shop
from tests.simulation.procedures.harness import simulated_cluster
from tests.support.cli.released import extract_source

REWRITE = """
import msgspec, sys
from orchestr8.master.applications.state import ReleaseState
sys.stdout.buffer.write(msgspec.json.encode(msgspec.json.decode(sys.stdin.buffer.read(), type=list[ReleaseState])))
"""


def rewrite_with_last_release(directory, records):
    extract_source(directory)
    command, text = [sys.executable, "-c", REWRITE], msgspec.json.encode(records)
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, cwd=directory, check=True).stdout


async def test_last_release_reads_and_keeps_every_record(tmp_path, autojump_clock):
    def collect():
        for each in operations_in(cluster.view):
            if each.status.committed and isinstance(each.status.state, str):
                stored[each.status.state] = reveal(cluster.view, each.status.state, dict)

    def project(version):
        web = {"image": cluster.push(f"registry.test/web:{version}"), "environment": {"V": version}}
        settings = {"x-orchestr8": {"service": "web", "release_command": "true"}}
        return projects.deploy(tmp_path, {"web": web}, **settings).replace("--name shop", "--name wiki")

    stored = {}
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(shop.deploy(cluster, "v1", f"{shop.VOLUME} --release-command true"))
        await cluster.run(project("v1"))
        cluster.on_step = collect
        await cluster.run(shop.deploy(cluster, "v2"))
        await cluster.run(project("v2"))
        templates = [codec.to_builtins(each)["spec"]["template"] for each in cluster.view.list(Deployment, "default")]
    documents = list(stored.values())
    rewritten = await trio.to_thread.run_sync(rewrite_with_last_release, tmp_path / "released", documents)
    records = msgspec.convert(documents, list[ReleaseRecord])
    assert {(each.main, each.stage) for each in records} == {(n, s) for n in ("shop", "web") for s in ReleaseStage}
    assert msgspec.json.decode(rewritten, type=list[ReleaseRecord]) == records
    # The last release compares this with the Deployment's JSON to find another client's change.
    assert all(each["template"] in templates for each in documents if each["stage"] >= ReleaseStage.WRITTEN)
