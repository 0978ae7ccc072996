"""Compare the commands that modify existing objects with kubectl's."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.support.apiserver.certificates import PATH as REQUESTS
from tests.support.apiserver.certificates import asks
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, PODS, config_map, deployment, pod
from tests.support.cli.changing_verbs import web
from tests.support.cli.kubectl_comparison import both


async def test_labels_and_annotations(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(PODS, pod("a"))
        await two.put(PODS, pod("b"))
        await two.put(DEPLOYMENTS, web())
        assert await two("label", "pod", "a", "tier=front") == "pod/a labeled\n"
        assert await two("label", "pod/a", "tier=front") == "pod/a not labeled\n"
        assert await two("label", "pod/a", "tier=back", fails=True) == ""
        assert "add --overwrite to replace them" in (await two.cli("label", "pod/a", "tier=back")).stderr
        assert await two("label", "--overwrite", "pod/a", "tier=back", "app-") == "pod/a modified\n"
        assert await two("label", "pod/a", "tier-", "nope-") == 'label "nope" not found.\npod/a unlabeled\n'
        assert await two("label", "pods", "--all", "x=1", "--dry-run=server")
        assert await two("label", "pods", "--all", "x=1") == "pod/a labeled\npod/b labeled\n"
        assert await two("label", "pods", "-l", "app=b", "-A", "x=2", "--overwrite") == "pod/b labeled\n"
        await two("label", "pod/a", "--list")
        await two("label", "pods", "x=3", fails=True)
        await two("label", "pod/a", "x=1", "pod/b", fails=True)
        await two("label", "pod/a", "y=1", "--resource-version=1", fails=True)
        assert await two("annotate", "deploy", "web", "why=a b=c") == "deployment.apps/web annotated\n"
        await two("annotate", "deploy", "web", "why=other", fails=True)
        await two("annotate", "deploy", "web", "why-", "-o", "name")


async def test_set_image_and_env(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        await two.put(PODS, pod("a"))
        assert await two("set", "image", "deploy/web", "main=web:2") == "deployment.apps/web image updated\n"
        assert await two("set", "image", "deploy/web", "main=web:2") == ""
        await two("set", "image", "deploy/web", "first=first:2", "main=web:3", "-o", "name")
        await two("set", "image", "deployment", "web", "*=all:1")
        await two("set", "image", "pod/a", "main=other:1", "--dry-run=server")
        await two("set", "image", "pods", "--all", "main=other:1")
        await two("set", "image", "deploy/web", "nope=web:2", fails=True)
        assert await two("set", "env", "deploy/web", "A=2", "B=x=y") == "deployment.apps/web env updated\n"
        await two("set", "env", "deploy/web", "A-", "-c", "main")


async def test_set_resources_service_account_and_env_from_objects(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        await two.put(CONFIG_MAPS, config_map("c", a="1"))  # one key, because kubectl's key order is random
        await two.put(CONFIG_MAPS, config_map("d", **{"log.level-x": "2"}))
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"a": "1"}}
        await two.put(CONFIG_MAPS.replace("configmaps", "secrets"), secret)
        for line in """
            env deploy/web --from=configmap/c
            env deploy/web --from=configmap/d
            env deploy/web --from=secret/s --prefix=DB_ -c main
            env deploy/web --from=secret/s
            env deploy/web --from=cm/c --keys=a --prefix=X_ -e Q=1
            env deploy/web A=5 EMPTY=
            resources deploy/web --limits=cpu=200m,memory=512Mi --requests=cpu=100m
            resources deploy web -c main --limits=cpu=1
            serviceaccount deploy/web robot
            serviceaccount deploy web other
            """.strip().splitlines():
            assert await two("set", *line.split())
        for line in """
            env deploy/web A=6 --overwrite=false
            env deploy/web --from=cm/none
            env deploy/web --from=deploy/web
            resources deploy/web
            resources deploy/web --limits=cpu=x
            resources deploy/web --limits=cpu=1 -c none
            """.strip().splitlines():
            await two("set", *line.split(), fails=True)
        spec = (await two.ours.request("GET", f"{DEPLOYMENTS}/web"))["spec"]["template"]["spec"]
        assert {spec["serviceAccount"], spec["serviceAccountName"]} == {"other"}


async def test_patches(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        await two.put(CONFIG_MAPS, config_map("c", a="1"))
        change = '{"spec":{"template":{"spec":{"containers":[{"name":"main","image":"web:2"}]}}}}'
        assert await two("patch", "deploy", "web", "-p", change) == "deployment.apps/web patched\n"
        assert await two("patch", "deploy", "web", "-p", change) == "deployment.apps/web patched (no change)\n"
        assert await two("patch", "cm/c", "--type=merge", "-p", "data: {a: null, b: '8:30'}") == "configmap/c patched\n"
        await two("patch", "cm/c", "--type=json", "-p", '[{"op":"remove","path":"/data/b"}]')
        await two("patch", "cm/c", "--type=json", "-p", '[{"op":"remove","path":"/data/b"}]', fails=True)
        await two("patch", "deploy/web", "--subresource=scale", "--type=merge", "-p", '{"spec":{"replicas":5}}')
        await two("patch", "cm/c", "-p", "{", fails=True)
        await two("patch", "cm/c", fails=True)
        (tmp_path / "patch.yaml").write_text("data:\n  z: 'yes'\n")
        assert await two("patch", "cm", "c", "--patch-file", str(tmp_path / "patch.yaml"), "-o", "jsonpath={.data}")


async def test_scale_rollout_and_delete_have_the_same_effect_as_kubectl(tmp_path: Path) -> None:
    async with both(tmp_path) as two:

        async def leaves(line: str, **how: Any) -> None:
            await two(*line.split(), own_words=True, **how)

        for name in ("web", "api"):
            await two.put(DEPLOYMENTS, {**deployment(name), "metadata": {"name": name, "labels": {"app": name}}})
        for name in "abcd":
            await two.put(PODS, pod(name))
        await leaves("scale deploy/web --replicas=3 --current-replicas=2")
        await leaves("scale deploy/web --replicas=4 --current-replicas=2", fails=True)
        await leaves("scale deploy web api --replicas=5 --dry-run=server")
        await leaves("scale deploy --all --replicas=1")
        await leaves("rollout pause deploy -l app=web")
        await leaves("rollout resume deploy/web")
        await leaves("rollout pause deploy")
        await leaves("delete pod a --dry-run=client")
        assert await two("delete", "pod", "a", "--wait=false", "--now", "-o=name") == "pod/a\n"
        await leaves("delete pods -l app=b -A --force --grace-period=0")
        await leaves("delete pods --field-selector=metadata.name=c")
        await leaves("delete pods", fails=True)
        await leaves("delete pod a b", fails=True)
        await leaves("delete pod a b --ignore-not-found=true")
        await two.put(PODS, pod("e"))
        await leaves("delete pod a e b", fails=True)
        await leaves("delete pods,deploy --all --cascade=foreground --wait=false")


async def test_taints_keep_their_order_and_need_overwrite_to_change(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for name in ("w1", "w2"):
            node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"a": name}}}
            await two.put("/api/v1/nodes", node)
        assert await two("taint", "node", "w1", "a=b:NoSchedule") == "node/w1 tainted\n"
        await two("taint", "node", "w1", "a=c:NoSchedule", fails=True)
        assert await two("taint", "node", "w1", "a=c:NoSchedule", "--overwrite") == "node/w1 modified\n"
        await two("taint", "nodes", "w1", "w2", "x:NoExecute", "y=1:PreferNoSchedule")
        await two("taint", "nodes", "--all", "z=1:NoSchedule", "--dry-run=server", own_words=True)
        assert await two("taint", "nodes", "-l", "a=w1", "x-") == "node/w1 untainted\n"
        await two("taint", "node", "w1", "a:NoSchedule-", "q:NoExecute")
        for wrong in ("nope-", "a", "a=b:Nope", "a:b"):
            await two("taint", "node", "w1", wrong, fails=True)
        await two("taint", "pod", "x", "a=b:NoSchedule", fails=True)


async def test_replace(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(CONFIG_MAPS, config_map("c", a="1", b="1"))
        text = json.dumps(config_map("c", a="2"))
        assert await two("replace", "-f", "-", stdin=text) == "configmap/c replaced\n"
        await two("replace", "-f", "-", "--force", "--dry-run=server", stdin=text, fails=True)
        await two("replace", "-f", "-", "--force", "--save-config", stdin=text, own_words=True)
        await two("replace", "-f", "-", stdin=json.dumps(config_map("none")), fails=True)


async def test_certificates_are_approved_or_denied_once(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for name in ("jo", "ann"):
            await two.put(REQUESTS, {**asks(name), "metadata": {"name": name}})
        sort = "jsonpath={.status.conditions[*].type}"
        for verb, name, done, other in (("approve", "jo", "Approved", "deny"), ("deny", "ann", "Denied", "approve")):
            for _ in range(2):
                result = await two.cli("certificate", verb, name)
                theirs = await two.kubectl("certificate", verb, name)
                assert result.stdout == theirs.stdout, result.output
            assert (await two.kubectl_on_ours("get", "csr", name, "-o", sort)).stdout == done
            assert (await two.cli("certificate", other, name)).exit_code == 1
