"""Tests of docs/examples/stateful.yaml: DNS names, claims that outlive pods, and an enforced NetworkPolicy."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import pod
from tests.cluster.space import Space, space

EXAMPLE = Path(__file__).resolve().parents[2] / "docs" / "examples" / "stateful.yaml"


@pytest.fixture
def here(cluster: Cluster) -> Iterator[Space]:
    with space(cluster.api, "example") as namespace:
        yield namespace


def reader(name: str, *, allowed: bool) -> dict[str, Any]:
    manifest = pod(name)
    manifest["metadata"]["labels"]["notes-reader"] = "yes" if allowed else "no"
    return manifest


def test_stateful_example_has_names_claims_and_a_policy(cluster: Cluster, here: Space) -> None:
    cluster.cli("apply", "-n", here.name, "-f", str(EXAMPLE))
    cluster.cli("rollout", "status", "-n", here.name, "statefulset/notes", timeout_seconds=90)
    first = here.get("Pod", "notes-0")
    cluster.cli("exec", "-n", here.name, "notes-0", "--", "sh", "-c", "echo hello >/data/note")

    here.create(reader("friend", allowed=True), reader("stranger", allowed=False))
    for name in ("friend", "stranger"):
        here.pod_when(name, "runs", is_live)
    name = f"notes-0.notes.{here.name}.svc.cluster.local"
    until(
        f"{name} resolves to the pod",
        lambda: cluster.cli("exec", "-n", here.name, "friend", "--", "nslookup", name, check=False),
        holds=lambda output: f"Address: {first['status']['podIP']}" in output,
    )

    def answer(who: str, seconds: int = 2) -> str:
        """Run curl in the pod's network namespace, because static busybox has no working client."""
        asking = here.get("Pod", who)
        host = cluster.lab[asking["spec"]["nodeName"]]
        inside = ["nsenter", "--target", str(containers.only(host, asking).pid), "--net", "--"]
        url = f"http://{first['status']['podIP']}:8080/cgi-bin/who"
        return host.run([*inside, "curl", "-s", "--max-time", str(seconds), url], check=False).stdout

    until("the friend gets an answer", lambda: answer("friend"), holds=lambda text: text.startswith("notes-0"))
    until("the stranger is blocked", lambda: answer("stranger"), holds=lambda text: not text.strip())
    assert answer("friend", seconds=30).startswith("notes-0")

    here.delete("Pod", "notes-0")
    again = here.pod_when(
        "notes-0", "is replaced", lambda p: is_live(p) and p["metadata"]["uid"] != first["metadata"]["uid"]
    )
    assert again["spec"]["nodeName"] == first["spec"]["nodeName"], "the pod moved away from its data"
    assert "hello" in cluster.cli("exec", "-n", here.name, "notes-0", "--", "cat", "/data/note")
    claims = [claim["metadata"]["name"] for claim in here.objects("PersistentVolumeClaim")]
    cluster.cli("delete", "-n", here.name, "-f", str(EXAMPLE))
    until("the pods are gone", lambda: here.pods("notes"), holds=lambda left: not left)
    assert [claim["metadata"]["name"] for claim in here.objects("PersistentVolumeClaim")] == claims, (
        "a claim was deleted"
    )
