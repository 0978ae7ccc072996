"""Tests of what reaches people outside the cluster in an alert or an export, and an administrator in advice."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.origin import DEPLOYED_FROM
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.editor import editor_of
from tests.cluster.images.helpers import finish
from tests.cluster.lab.lab import CLIENT_ADDRESS
from tests.cluster.lab.registry import WEB
from tests.cluster.manifests import container, deployment
from tests.cluster.space import space
from tests.cluster.trust.attempts import encoded, marker
from tests.cluster.volumes.objects import secret
from tests.support.notifications.receivers import Webhook


@pytest.mark.cannot("read log lines, unless the channel's owner sends them")
def test_alert_has_log_lines_only_on_request(cluster: Cluster) -> None:
    with space(cluster.api, "alerts") as here, cluster.inside(Webhook, CLIENT_ADDRESS).serving() as hook:
        for name in ("quiet", "verbose"):
            cluster.cli("notify", "add", name, f"http://{hook.place}/{name}", "-n", here.name)
        cluster.cli("notify", "logs", "verbose", "-n", here.name)
        here.create(deployment("crash", replicas=1, containers=[container(f"echo {marker('crash')}; exit 1")]))
        alerts = until(
            "both channels report the crash",
            lambda: {path: json.dumps(body) for path, body in hook.got},
            holds=lambda by_path: len(by_path) == 2,
            seconds=180,
        )
        assert marker("crash") in alerts["/verbose"] and marker("crash") not in alerts["/quiet"]


@pytest.mark.cannot("read git logins or alert channels")
def test_export_for_kubernetes_has_only_the_secrets_of_the_workloads(cluster: Cluster) -> None:
    with space(cluster.api, "leaving") as here:
        here.create(secret("keys", value=marker("keys")), secret("login", password=marker("login")))
        cluster.cli("source", "add", "https://git.invalid/site.git", "--secret=login", "--timeout=0", "-n", here.name)
        cluster.cli("notify", "add", "chat", f"http://{CLIENT_ADDRESS}:9/hook", "-n", here.name)
        exported = cluster.cli("export", "-", "--for-kubernetes", "-n", here.name)
        assert encoded(marker("keys")) in exported and exported.count("kind: Secret") == 1
        assert "notification-channel" in cluster.cli("export", "-", "-n", here.name)


@pytest.mark.cannot("put a command into the advice that an administrator gets")
def test_advice_quotes_the_text_of_another_namespace(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": {"image": WEB}}}))
    source = {"upload": {"directory": str(tmp_path)}, "compose": {"project": (project := "x;touch pwned;")}}
    with editor_of(cluster, "advice") as editor:
        planted = deployment("x-touch-pwned", replicas=0)
        planted["metadata"] |= {
            "labels": {PROJECT_LABEL: "x-touch-pwned"},
            "annotations": {DEPLOYED_FROM: json.dumps({"directory": str(tmp_path), "source": source})},
        }
        editor.api.request("POST", editor.space.path("Deployment"), planted)
        until("it is an application", lambda: cluster.cli("get", "apps", "-A"), holds=lambda out: "x-touch" in out)
        command = ["env", f"KUBECONFIG={cluster.kubeconfig}", ORCHESTR8, "deploy", str(tmp_path)]
        printed = finish(cluster.lab.popen_outside(command, stdout=-1, stderr=-2, text=True), 2)
        assert shlex.split(re.search("`(.*?)`", printed)[1]) == ["--name", project, "-n", editor.space.name]
