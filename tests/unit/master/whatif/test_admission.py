"""Tests that whatif calls admission webhooks as dry runs, and that the CLI prints the outcome."""

from orchestr8.manifests import yaml_values
from orchestr8.master.whatif.route import WhatIf
from tests.support.apiserver import samples
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, configuration, patch, webhook
from tests.support.cli.kubectl_comparison import both
from tests.support.scheduler.cluster import node


async def test_mutating_webhook_is_applied_to_simulated_pods_as_a_dry_run(tmp_path):
    resources = {"op": "add", "path": "/spec/containers/0/resources", "value": {"requests": {"cpu": "3"}}}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    async with both(tmp_path) as two, webhook(lambda _: patch(resources)) as hook:
        api, file = two.ours, tmp_path / "web.yaml"
        object.__setattr__(api.deps, "routes", {"whatif": WhatIf("10.70.0.0/16").answer})
        api.store.put(node("w1", cpu="4"))
        hooks = f"{CONFIGURATIONS}/mutatingwebhookconfigurations"
        await api.request("POST", hooks, configuration(hook.client(), "Mutating", rules=[rule]))
        await api.request("POST", samples.DEPLOYMENTS, samples.deployment(replicas=0))
        file.write_text(yaml_values.dump(samples.deployment(replicas=3)))
        revision, result = api.store.revision, await two.cli("whatif", "apply", "-f", str(file))
        assert api.store.revision == revision
        assert [each["dryRun"] for each in hook.asked] == [True] * 3
        assert result.exit_code == 11, result.output
        lines = [" ".join(line.split()) for line in result.stdout.splitlines()]
        assert lines[0] == "deployment/web would be configured"
        assert lines[2].endswith("-* (2) waits - nowhere") and lines[3].endswith("-* starts - w1")
        assert lines[-2].startswith("would fit if: ") and "w1" in lines[-2]
        assert lines[-1] == "2 pods would be unschedulable, 1 pod would start. Nothing was changed."
        assert (await two.cli("whatif", "add", "1", "deploy/web")).exit_code == 0
        assert 'nodes "w2" not found' in (await two.cli("whatif", "lose", "w1,w2")).stderr
