"""Compare `run`, `expose`, `autoscale` and `debug` with kubectl's: the same arguments must create the same objects."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from tests.support.apiserver.samples import DEPLOYMENTS, PODS, SERVICES, deployment, pod, service
from tests.support.cli.changing_verbs import web
from tests.support.cli.create import shown
from tests.support.cli.kubectl_comparison import both

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
LINES = {
    "run": """
        run a --image=busybox
        run b --image=busybox --port=80 --expose
        run g --image=busybox --port=80 --expose --labels=a=g
        run c --image=busybox --env=A=1 --env=B=x=y --labels=app=c,tier=x --annotations=why=this -- -c "a b"
        run d --image=busybox --command --restart=Never -- sh -c "exit 1"
        run e --image=busybox --image-pull-policy=Never --privileged --restart=OnFailure
        run f --image=busybox --overrides='{"spec":{"hostNetwork":true}}'
        """,
    "expose": """
        expose deploy/web
        expose deploy web --name=one --port=80 --target-port=http --type=NodePort --labels=a=b
        expose pod many --name=two
        expose pod/many --name=three --port=53 --protocol=UDP --selector=x=y --session-affinity=ClientIP
        expose svc/plain --name=four --target-port=9 --external-ip=192.0.2.1
        expose deploy/bare --name=five --cluster-ip=None
        """,
    "autoscale": """
        autoscale deploy/web --max=5
        autoscale deploy web --min=2 --max=10 --cpu=80% --memory=200Mi --name=one
        autoscale deploy/web --max=3 --cpu=500 --name=two
        autoscale deploy/web --max=3 --cpu-percent=70 --name=three
        """,
}
REFUSED = """
    run a
    run a --image=busybox -t
    run a --image=busybox --rm
    run a --image=busybox --expose
    run a --image=busybox --overrides={
    run a --image=busybox -i --dry-run=client
    expose deploy/bare
    expose deploy/web --port=x
    expose deploy/web deploy/bare
    expose node/w1 --port=1
    expose cm/a --port=1
    autoscale deploy/web
    autoscale deploy/web --min=5 --max=2
    autoscale deploy/web --max=2 --cpu=x%
    autoscale pod/many --max=2
    """


@pytest.mark.parametrize("verb", LINES)
async def test_commands_create_the_same_objects_as_kubectl(tmp_path: Path, verb: str) -> None:
    async with both(tmp_path) as two:
        document = web()
        document["metadata"]["labels"] = {"tier": "front"}
        document["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": 80}]
        await two.put(DEPLOYMENTS, document)
        await two.put(DEPLOYMENTS, deployment("bare"))
        ports = [{"containerPort": 53}, {"containerPort": 53, "protocol": "UDP"}, {"containerPort": 9, "name": "x"}]
        await two.put(PODS, pod("many", containers=[{"name": "a", "image": "a", "ports": ports}]))
        await two.put(SERVICES, service("plain", selector={"a": "b"}))
        allowed = {"network": {"externalIPRanges": ["192.0.2.0/24"]}}
        await two.put(SETTINGS, {"metadata": {"name": "cluster"}, "spec": allowed})
        for line in LINES[verb].strip().splitlines():
            words = shlex.split(line)
            before = words[: words.index("--")] if "--" in words else words
            dry = [*before, "--dry-run=client", "-o", "json", *words[len(before) :]]
            if "--expose" not in words:
                theirs, ours = await two.kubectl_on_ours(*dry), await two.cli(*dry)
                assert shown(ours.stdout) == shown(theirs.stdout), line
            await two(*words)


async def test_invalid_arguments_are_rejected(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        await two.put(DEPLOYMENTS, deployment("bare"))
        await two.put(PODS, pod("many"))
        before = two.ours.store.proposals
        for line in REFUSED.strip().splitlines():
            result = await two.cli(*line.split())
            assert isinstance(result.exception, SystemExit) and result.exit_code not in (0, None), (
                line,
                result.exception,
            )
        assert two.ours.store.proposals == before


async def test_dry_run_output_is_a_valid_manifest(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        manifest = json.loads((await two.cli("run", "a", "--image=b", "--dry-run=client", "-o", "json")).stdout)
        await two("create", "-f", "-", stdin=json.dumps(manifest))


async def test_debug_adds_the_container_that_kubectl_adds(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for profile in ("general", "baseline", "restricted", "netadmin", "sysadmin"):
            await two.put(PODS, pod(profile))
            words = ("debug", profile, "--image=b", "-c=look", f"--profile={profile}", "--env=A=1", "-q")
            await two(*words, "--image-pull-policy=Never", "--target=main", "--", "sh", "-c", "x")
        await two(*words, "--copy-to=copy", "--share-processes=false")
        await two(*words, "--copy-to=other")


async def test_debug_falls_back_to_the_baseline_profile_if_ptrace_is_forbidden(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        labels = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
        await two.patch("/api/v1/namespaces/default", labels)
        await two.put(PODS, pod("a"))
        words = ("debug", "a", "--image=b", "-c=look", "-q")
        assert (await two.cli(*words, "--profile=general")).exit_code == 5
        assert "--profile=baseline" in (await two.cli(*words)).stderr
        added = (await two.ours.request("GET", f"{PODS}/a"))["spec"]["ephemeralContainers"]
        assert [each.get("securityContext") for each in added] == [None]
