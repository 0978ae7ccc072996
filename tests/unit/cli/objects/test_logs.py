"""Tests of multi-pod `logs` and `top --history`, against the real routes and agents."""

from __future__ import annotations

import datetime as dt
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from click.testing import CliRunner
from structlog.testing import capture_logs

from orchestr8.cli.main import main
from orchestr8.cli.objects.inspect.usage_history import sparkline
from tests.support.agent.world import container
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.logs.two_nodes import site


@asynccontextmanager
async def typed(s, directory):
    async with kubectl_for(s.api, directory) as kubectl:
        around = {"KUBECONFIG": str(kubectl.kubeconfig()), "HOME": str(directory)}
        with capture_logs():  # otherwise the agents' logs would end up in the command's output
            yield lambda line: trio.to_thread.run_sync(partial(CliRunner().invoke, main, line.split(), env=around))


async def test_logs_and_usage_history_end_to_end(tmp_path):
    async with site() as s, typed(s, tmp_path) as cli:
        await s.start("a", "w2", "echo INFO a; echo ERROR a; serve")
        await s.start("b", "w1", "echo INFO b; serve")
        await s.delete(await s.start("c", "w1", "trap 'exit 0' TERM; echo last words; serve"))
        everything = "[a/main] INFO a\n[a/main] ERROR a\n[b/main] INFO b\n"
        for line, expected in {
            "logs -l app=web --tail=-1": everything,
            "logs -l app=web --tail 0": "",
            "logs a --tail 0": "",
            "logs -l app=web --grep info": "[a/main] INFO a\n[b/main] INFO b\n",
            "logs a --level error": "ERROR a\n",
            "logs a --grep a --limit-bytes 9": "INFO a\nER",
            "logs c --deleted": "last words\n",
            "logs -l app=web --deleted": everything + "[c/main] last words\n",
        }.items():
            result = await cli(line)
            assert (result.exit_code, result.stdout) == (0, expected), (line, result.output)
        assert (await cli("logs -l app=web --timestamps")).stdout.startswith("[a/main] 20")
        assert (await cli("logs nobody --deleted")).exit_code == 3

        with trio.fail_after(30):
            while (top := await cli("top nodes --since 2m")).stdout.count("50Gi") < 2:
                assert top.exit_code == 0, top.output
        _, _, known = (line.split() for line in top.stdout.splitlines())
        assert (known[0], "█" in known[3], known[4], known[6]) == ("w2", True, "4096Mi", "50Gi")
        assert (await cli("top pods --since 25h")).exit_code == 2


def waiting(reason, field="containerStatuses"):
    return {field: [{"state": {"waiting": {"reason": reason}}}]}


@pytest.mark.parametrize(
    ("age_seconds", "status", "options", "waits"),
    [
        (0, {}, "", True),
        (0, waiting("ContainerCreating"), "", True),
        (0, waiting("PodInitializing", "initContainerStatuses"), "", True),
        (0, waiting("ErrImagePull"), "", False),
        (0, {"conditions": [{"type": "PodScheduled", "reason": "Unschedulable"}]}, "", False),
        (0, {"initContainerStatuses": [{"state": {"running": {}}}]}, "", False),
        (60, waiting("ContainerCreating"), "", False),
        (0, waiting("ContainerCreating"), "--pod-running-timeout 0", False),
        (60, waiting("ErrImagePull"), "--pod-running-timeout 1h", True),
    ],
)
def test_logs_waits_for_a_pod_that_is_about_to_start(cli, monkeypatch, age_seconds, status, options, waits):
    path, created = "/api/v1/namespaces/default/pods/web", dt.datetime.now(dt.UTC) - dt.timedelta(seconds=age_seconds)
    metadata = {"name": "web", "creationTimestamp": created.isoformat()}
    pod = {"kind": "Pod", "metadata": metadata, "spec": {"nodeName": "w1", "containers": [{"name": "main"}]}}
    cli.api.put(path, {**pod, "status": {"phase": "Pending", **status}})
    cli.api.canned[("GET", f"{path}/log")] = (400, b"waiting to start")

    def ends(_):
        cli.api.put(path, {**pod, "status": {"phase": "Succeeded"}})
        cli.api.canned[("GET", f"{path}/log")] = (200, b"done\n")

    monkeypatch.setattr("time.sleep", ends)
    result = cli(f"logs web {options}")
    assert (result.exit_code == 0, result.stdout) == (waits, "done\n" * waits)


def test_sparkline_distinguishes_zero_from_missing_data():
    assert sparkline([None, 0, 1, 2]) == "·▁▅█"


async def test_deleted_finds_a_failed_init_container(tmp_path):
    async with site() as s, typed(s, tmp_path) as cli:
        init = (container("wait", script="echo no database; exit 1"),)
        pod = await s.start("a", "w1", "", labels={"job-name": "migrate"}, init_containers=init, restart_policy="Never")
        assert (await cli("logs -l job-name=migrate --deleted")).output == "[a/wait] no database\n"
        await s.delete(pod)
        for what in ("job/migrate", "-l job-name=migrate", "a --prefix"):
            assert (await cli(f"logs {what} --deleted")).output == "[a/wait] no database\n"
        assert (await cli("logs a -c main --deleted")).exit_code == 3
        gone = await cli("logs deploy/web --deleted")
        assert gone.exit_code == 3 and "orchestr8 logs -l LABELS --deleted -n default" in gone.output
