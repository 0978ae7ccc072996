"""Tests that the work which the leader does in a user's name has only that user's fields, and ends with the user."""

from __future__ import annotations

import datetime as dt
import json
import subprocess

import pytest

from orchestr8.api.application import API_VERSION
from orchestr8.master.sources.record import key_of
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space, space
from tests.cluster.trust.attempts import marker
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server


def refusal(cluster: Cluster, *arguments: str) -> str:
    command = cluster.lab.outside_command(["env", f"KUBECONFIG={cluster.kubeconfig}", ORCHESTR8, *arguments])
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode
    return " ".join(result.stderr.split())


@pytest.mark.cannot("have a refused or failed edit of an Application released in another user's name")
@pytest.mark.cannot("have automatic updates run with the permissions of an earlier deployer")
def test_an_editors_fields_are_released_only_in_the_editors_name(cluster: Cluster, tmp_path) -> None:
    def patch(**spec: object) -> list[str]:
        return ["patch", "applications", "shop", "-n", own.name, "--type=merge", "-p", json.dumps({"spec": spec})]

    def release(*arguments: str) -> str:
        generation = json.loads(cluster.kubectl(*arguments, "-o", "json"))["metadata"]["generation"]
        return until(
            "the release has ended",
            lambda: cluster.api.get(path)["status"].get("currentRelease", {}),
            holds=lambda each: each.get("generation") == generation and each["phase"] in ("Succeeded", "Failed"),
            seconds=180,
        )["phase"]

    with space(cluster.api, "borrowed") as own:
        path = f"/apis/ops.orchestr8.io/v1/namespaces/{own.name}/applications/shop"
        cluster.kubectl("create", "rolebinding", "kim", "--clusterrole=edit", "--user=kim", "-n", own.name)
        deploy = ["deploy", "--name=shop", f"--image={WEB}", "-n", own.name]
        spec = {
            "source": {"image": WEB},
            "replicas": 0,
            "updates": {"everySeconds": 3_600},
        }  # pods would only cost time
        manifest = {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}
        (file := tmp_path / "shop.json").write_text(json.dumps(manifest))
        assert release("apply", "-f", str(file), "-n", own.name) == "Succeeded"
        assert "every automatic update would fail" in refusal(cluster, *deploy, "--as=kim")
        cluster.cli(*deploy, "--every=0", "--as=kim")
        assert "spec.rehearse needs" in refusal(cluster, *patch(rehearse=True), "--as=kim")

        assert release(*patch(env={"KIM": marker("edit")}, releaseCommand="exit 1"), "--as=kim") == "Failed"
        assert release(*patch(env={"ANN": "1"})) == "Succeeded"
        assert marker("edit") not in str(own.objects("Deployment"))
        until("the edit is discarded", lambda: "releaseCommand" not in cluster.api.get(path)["spec"], holds=bool)

        # A colleague's kubectl sends only what differs from the failed edit, but the whole manifest is released.
        spec |= {"updates": {"everySeconds": 0}, "env": {"KIM": marker("edit")}, "releaseCommand": "exit 2"}
        file.write_text(json.dumps(manifest))
        assert release("apply", "-f", str(file), "-n", own.name, "--as=kim") == "Failed"
        spec["releaseCommand"] = "true"
        file.write_text(json.dumps(manifest))
        assert release("apply", "-f", str(file), "-n", own.name) == "Succeeded"
        assert marker("edit") in str(own.objects("Deployment"))


@pytest.mark.cannot("keep a git source running for more than 30 days")
def test_a_source_stops_when_its_owner_has_not_logged_in_for_30_days(cluster: Cluster, tmp_path) -> None:
    issuer, records = "https://127.0.0.1:1", Space(cluster.api, "kube-system")

    def sync_after(days: int) -> dict[str, str]:
        """Date the owner's last login back, push a commit, and return the source's status."""
        ((field, text),) = records.get("ConfigMap", name := key_of(own.name, "menu").name)["data"].items()
        source, then = json.loads(text), dt.datetime.now(dt.UTC) - dt.timedelta(days=days)
        source["owner"] |= {"login": {"issuer": issuer, "issued_at": 0}, "renewedAt": then.isoformat()}
        records.patch("ConfigMap", name, {"data": {field: json.dumps(source)}})
        repository.commit({"menu.yaml": config_map("menu", days=str(days))})
        cluster.cli("source", "sync", "menu", "-n", own.name, check=False)
        return cluster.api.get(f"/orchestr8/v1/sources/{own.name}")["items"][0]["status"]

    with (
        space(cluster.api, "lapsed") as own,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        repository.commit({"menu.yaml": config_map("menu", days="0")})
        cluster.cli("source", "add", repository.url, "--name=menu", "--every=1h", "-n", own.name)
        cluster.cli("auth", "oidc", "set", issuer, "--client-id=people", "--skip-check")
        try:
            assert sync_after(29)["error"] == ""
            assert "has not used single sign-on for 30 days" in sync_after(31)["error"]
            assert own.get("ConfigMap", "menu")["data"] == {"days": "29"}
        finally:
            cluster.cli("auth", "oidc", "unset")
