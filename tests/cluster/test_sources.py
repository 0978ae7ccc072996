"""A git source on a real cluster does not delete what a serving pod needs in order to start again."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.cluster.space import space
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server

WEB = b"""apiVersion: apps/v1
kind: Deployment
metadata: {name: front}
spec:
  selector: {matchLabels: {app: front}}
  template:
    metadata: {labels: {app: front}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: localhost/orchestr8-example:1
          imagePullPolicy: Never
          command: [sh, -c, 'trap exit TERM; until [ -s /dev/shm/crash ]; do sleep 1; done; : > /dev/shm/crash']
          envFrom: [{configMapRef: {name: settings}}]
          readinessProbe: {exec: {command: [sh, -c, '[ "$PORT" = 8080 ]']}, periodSeconds: 1}
"""


def files(name: str, port: str) -> dict[str, object]:
    """Return what Kustomize renders from a configMapGenerator: a ConfigMap whose name changes with its content."""
    return {"web.yaml": WEB.replace(b"settings", name.encode()), "settings.yaml": config_map(name, PORT=port)}


@pytest.fixture
def shop(cluster):
    with space(cluster.api, "sourced") as namespace:
        yield namespace


def test_old_pod_restarts_during_a_stuck_rollout(cluster, shop, tmp_path):
    def cli(*words):
        return cluster.cli("-n", shop.name, *words)

    def settings():
        return [name for each in shop.objects("ConfigMap") if (name := each["metadata"]["name"]).startswith("settings")]

    def has_restarted(pod):
        (container,) = pod["status"]["containerStatuses"]
        return container["restartCount"] and container["ready"]

    with git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository:
        repository.commit(files("settings-1", "8080"))
        cli("source", "add", repository.url, "--name", "shop")
        (serving,) = (each["metadata"]["name"] for each in shop.live_pods("front", 1))
        repository.commit(files("settings-2", "80"))
        cli("source", "sync", "shop")
        assert "configmap/settings-1 will be deleted once replicaset/front-" in cli("source", "list")
        cli("exec", serving, "--", "sh", "-c", "echo > /dev/shm/crash")
        shop.pod_when(serving, "is ready again", has_restarted)

        repository.commit(files("settings-3", "8080"))

        def settings_after_sync():
            cli("source", "sync", "shop")
            return settings()

        until("only the newest ConfigMap is left", settings_after_sync, holds=lambda it: it == ["settings-3"])
        cli("source", "remove", "shop")
