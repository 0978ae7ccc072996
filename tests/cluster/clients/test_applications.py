"""Tests of complete applications that kubectl creates, scales and deletes."""

from __future__ import annotations

import json

import pytest

from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.manifests import config_map, container, deployment, pod, service, web_container
from tests.cluster.space import Object

# Pods find Services through environment variables, because busybox has no client that resolves their names.
_KEEPS = 'if [ "$QUERY_STRING" ]; then echo "$QUERY_STRING" >>/tmp/entries; fi; cat /tmp/entries'
_READS = 'wget -q -O - "http://$PRIMARY_SERVICE_HOST/cgi-bin/say"'
_SHOWS = (
    'if [ "$QUERY_STRING" ]; then wget -q -O - "http://$PRIMARY_SERVICE_HOST/cgi-bin/say?$QUERY_STRING";'
    ' else wget -q -O - "http://$REPLICA_SERVICE_HOST/cgi-bin/say"; fi'
)


def _apply(kubectl: Program, *objects: Object) -> None:
    kubectl("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, objects)))


def _tier(name: str, replicas: int, script: str) -> tuple[Object, Object]:
    """Return a Deployment with a web server whose only page comes from ``script``."""
    page = {"name": "page", "configMap": {"name": name, "defaultMode": 0o755}}
    server = web_container(volumeMounts=[{"name": "page", "mountPath": "/www/cgi-bin"}])
    scripts = config_map(name, say=f"#!/bin/sh\necho Content-Type: text/plain\necho\n{script}\n")
    return scripts, deployment(name, replicas=replicas, containers=[server], volumes=[page])


@pytest.mark.conformance("Kubectl, guestbook application")
def test_guestbook_writes_to_primary_and_reads_from_replicas(kubectl: Program) -> None:
    _apply(kubectl, *(service(name) for name in ("primary", "replica", "front")), pod("guest", container()))
    tiers = {"primary": (1, _KEEPS), "replica": (2, _READS), "front": (2, _SHOWS)}
    _apply(kubectl, *(each for name, (replicas, script) in tiers.items() for each in _tier(name, replicas, script)))
    for name in tiers:
        kubectl("rollout", "status", f"deployment/{name}", "--timeout=60s")
    kubectl("wait", "pod/guest", "--for=condition=Ready", "--timeout=30s")
    address = kubectl.out("get", "service", "front", "-o", "jsonpath={.spec.clusterIP}")

    def ask(query: str = "") -> str:
        script = f"timeout 10 wget -q -O - 'http://{address}/cgi-bin/say{query}' || true"
        return kubectl.out("exec", "guest", "--", "sh", "-c", script)

    until("the primary stores the entry", lambda: ask("?hello"), holds=lambda output: "hello" in output, seconds=60)
    until("a replica returns the entry", ask, holds=lambda output: "hello" in output, seconds=60)
    kubectl("delete", "deployment,service", "--all", "--timeout=50s")
    until(
        "only the guest pod remains",
        lambda: kubectl.out("get", "pods", "-o", "name"),
        holds=lambda remaining: remaining == "pod/guest",
    )


@pytest.mark.conformance(
    "Kubectl, replication controller",
    "Kubectl, scale replication controller",
    "Replication Controller, run basic image",
)
def test_replication_controller_scales_and_each_pod_serves(kubectl: Program) -> None:
    created = deployment("old", replicas=2)
    template = created["spec"]["template"]
    _apply(
        kubectl,
        service("old"),
        {**created, "apiVersion": "v1", "kind": "ReplicationController", "spec": {"replicas": 2, "template": template}},
    )
    ready = ("get", "rc", "old", "-o", "jsonpath={.status.replicas} {.status.readyReplicas}")
    until("two pods are ready", lambda: kubectl.out(*ready), holds=lambda output: output == "2 2")
    names = set(kubectl.out("get", "pods", "-o", "jsonpath={.items[*].metadata.name}").split())
    for name in names:
        page = ("wget", "-q", "-O", "-", "http://127.0.0.1:8080/cgi-bin/who")
        assert kubectl.out("exec", name, "--", *page).split()[0] == name
    for replicas in ("1", "2"):
        kubectl("scale", "rc", "old", f"--replicas={replicas}")
        expected = f"{replicas} {replicas}"
        until(
            f"{replicas} replicas are ready",
            lambda: kubectl.out(*ready),
            holds=lambda output, expected=expected: output == expected,
        )  # type: ignore[misc]
