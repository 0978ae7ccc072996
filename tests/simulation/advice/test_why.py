"""Tests of `why` for each kind of object, and of the order and severity of problems in every output."""

from __future__ import annotations

import functools
import json
import sys
import termios

import trio
from structlog.testing import capture_logs

from orchestr8.cli.main import main
from orchestr8.raft.files.disk import DiskSpace
from tests.simulation.cluster.client import service
from tests.support.cli.screen import COLUMNS, screen_rows
from tests.support.cli.terminal import terminal
from tests.support.problems.advice import CRASH, workload

KINDS = ("Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob")
LOG = "  | starting\n  | SMTP_HOST is not set\n"


async def test_every_kind_leads_to_the_log_of_its_own_crash(operating, autojump_clock):
    async with operating() as operator:
        await operator.apply(*(workload(kind, kind.lower(), command=CRASH) for kind in KINDS), service("deployment"))
        await operator.run("create ingress shop --rule=a.test/=deployment:80 --rule=b.test/=absent:80")
        await trio.sleep(60)
        for target in (
            *(f"{kind.lower()}/{kind.lower()}" for kind in KINDS),
            "deployment",
            "svc/deployment",
            "ing/shop",
        ):
            printed = await operator.run(f"why {target}")
            assert printed.count(LOG) == 1 and "code 3" in printed, printed
        assert "Service absent does not exist" in printed and "ingress is disabled" in printed


async def test_objects_without_a_failing_pod_are_explained(operating, autojump_clock):
    async with operating() as operator:
        await operator.apply(workload(), service("web"), service("typo"))
        await operator.run("rollout status deploy/web")
        assert await operator.run("why deploy/web") == "Deployment web has 1 of 1 pods ready.\n"
        assert await operator.run("why svc/web") == "Service web has 1 of 1 pods ready.\n"
        assert "needs no pods" in await operator.run("why svc/kube-dns -n kube-system")
        state, _, command = (await operator.run("why svc/typo")).partition("next:  ")
        assert "none has the labels app=typo" in state and "app=web" in await operator.shell(command)
        await operator.patch("svc/web", ports=[{"port": 80, "targetPort": "http"}])
        assert "no pod has a port named http" in await operator.run("why svc/web")
        await operator.patch("svc/typo", selector=None)
        assert "no selector and no ready endpoints" in await operator.run("why svc/typo")
        await operator.run("scale deploy/web --replicas=0")
        assert "is scaled to 0" in await operator.run("why web")
        for target, error in (("deploy/none", '"none" not found'), ("node/w1", "takes a pod"), ("deploy/", "specify")):
            result = await operator.attempt(f"why {target}")
            assert result.exit_code and error in result.stderr


async def test_pods_and_logs_need_their_own_permissions(operating, autojump_clock):
    async def grant(name, resource):
        await operator.run(f"create role {name} --verb=get,list --resource={resource}")
        await operator.run(f"create rolebinding {name} --role={name} --user=ann")
        return (await operator.attempt("why deploy/web --as ann")).output

    async with operating() as operator:
        await operator.apply(workload(command=CRASH))
        await operator.problem("CrashLoopBackOff")
        assert 'cannot list resource "pods"' in await grant("a", "deployments")
        printed = await grant("b", "pods")
        assert "keeps crashing" in printed and "The log is unavailable" in printed and "SMTP" not in printed
        assert LOG in await grant("c", "pods/log")


async def test_output_fits_80_columns_and_a_log_stays_text(operating, autojump_clock, monkeypatch):
    huge = workload("Pod", "huge", resources={"requests": {"cpu": "64", "memory": "1Ti"}})
    huge["spec"]["nodeSelector"] = {"example.org/disk": "very-fast"}
    async with operating(workers=2) as operator:
        await operator.apply(huge, workload(command=["sh", "-c", f"echo \x1b[31mred\x1b[2J{'語' * 300}; exit 1"]))
        await operator.problem("CrashLoopBackOff")
        with terminal(monkeypatch) as written, capture_logs():  # the cluster's logs would go to the terminal too
            termios.tcsetwinsize(sys.stdout, (24, COLUMNS))
            for target in ("huge", "deploy/web"):
                await operator.in_lockstep(functools.partial(main, ["why", target], standalone_mode=False))
        printed = "\n".join(screen_rows(b"".join(written).decode()))
        assert printed.count("✗") == 6 and "  | red" in printed and b"\x1b[2J" not in b"".join(written)


async def test_an_outage_is_a_failure_everywhere_and_precedes_a_disk_warning(operating, autojump_clock):
    async def nearly_full():
        return DiskSpace(100 << 30, 1 << 30)

    async with operating() as operator:
        operator.world.masters["m1"].disk.space = nearly_full
        await operator.apply(workload(command=CRASH), workload(name="partly", resources={"requests": {"cpu": "3"}}))
        await operator.run("scale deploy/partly --replicas=2")
        problems = await operator.until(lambda found: len(found) == 3 and found)
        assert [(each["hurts"], each["severity"]) for each in problems] == [
            ("deployment default/web", "failure"),
            ("deployment default/partly", "warning"),
            ("master m1", "warning"),
        ]
        for command in ("status", "why deploy/web"):
            assert "failure: deployment default/web" in (await operator.attempt(command)).output
        of_pod = json.loads(await operator.run(f"why {problems[0]['log']['pod']} -o json"))
        assert of_pod["problem"]["severity"] == "failure"
        assert 'orchestr8_problems{severity="failure"} 1' in await operator.run("get --raw /metrics")
        assert (await operator.attempt("status --check")).exit_code == 11
