"""Build objects whose containers only run a shell, which is enough to test clients."""

from __future__ import annotations

from typing import Any

from tests.cluster.lab import registry

IMAGE = registry.BUSYBOX
OTHER_IMAGE = registry.WEB  # has the same shell
ROOT_CA = "configmap/kube-root-ca.crt"  # exists in every namespace, and is re-created if deleted
NO_IMAGE = "nowhere/none:1"  # cannot be pulled
RUNS = "trap 'exit 0' TERM; echo started; while true; do sleep 3600 & wait; done"
SAYS = ("sh", "-c", "echo out; echo err >&2; exit 4")  # a command
# Script fragment that blocks until the test runs LET_GO in the container. It also waits for LET_GO to exit, because
# a container that exits first would kill that process.
WAIT = "until [ -s /tmp/go ] && read pid </tmp/go && [ ! -e /proc/$pid ]; do sleep 0.1; done"
RELEASE = ("sh", "-c", "echo $$ >/tmp/go")
# Prints the terminal size at start and on every resize, echoes one word, and exits with 7 on SIGINT.
AT_TERMINAL = """
trap 'stty size' WINCH
trap 'echo interrupted; exit 7' INT
until stty size 2>/dev/null; do sleep 0.1; done
until read word && [ "$word" ]; do true; done
echo "<$word>"
while true; do sleep 0.1; done
"""

Object = dict[str, Any]


def deployment(name: str = "web", replicas: int = 2, script: str = RUNS, image: str = IMAGE) -> Object:
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod_spec(script, image)},
        },
    }


def pod(name: str, script: str = RUNS, image: str = IMAGE, **spec: Any) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {**pod_spec(script, image), **spec},
    }


def pod_spec(script: str, image: str) -> Object:
    command = ["sh", "-c", script]
    return {
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "main", "image": image, "command": command}],
    }


def page_spec() -> Object:
    """Return the spec of a pod that serves a page on port 8080 and is ready once it does."""
    script = "echo started; mkdir /tmp/www; echo hello >/tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www"
    created = pod_spec(script, IMAGE)
    created["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    return created


def service(name: str = "web") -> Object:
    spec = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def config_map(name: str, **data: str) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
