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
    with space(cluster.api, "example") as made:
        yield made


def reader(name: str, *, allowed: bool) -> dict[str, Any]:
    made = pod(name)
    made["metadata"]["labels"]["notes-reader"] = "yes" if allowed else "no"
    return made


def test_stateful_example_has_names_claims_and_a_policy(cluster: Cluster, here: Space) -> None:
    cluster.cli("apply", "-n", here.name, "-f", str(EXAMPLE))
    cluster.cli("rollout", "status", "-n", here.name, "statefulset/notes", timeout_seconds=90)
    first = here.get("Pod", "notes-0")
    cluster.cli("exec", "-n", here.name, "notes-0", "--", "sh", "-c", "echo hello >/data/note")

    here.create(reader("friend", allowed=True), reader("stranger", allowed=False))
    for name in ("friend", "stranger"):
        here.pod_when(name, "runs", is_live)
    name = f"notes-0.notes.{here.name}.svc.cluster.local"
    output = cluster.cli("exec", "-n", here.name, "friend", "--", "nslookup", name)
    assert f"Address: {first['status']['podIP']}" in output

    def answer(who: str) -> str:
        """Run curl in the pod's network namespace, because static busybox has no working client."""
        asking = here.get("Pod", who)
        host = cluster.lab[asking["spec"]["nodeName"]]
        inside = ["nsenter", "--target", str(containers.only(host, asking).pid), "--net", "--"]
        url = f"http://{first['status']['podIP']}:8080/cgi-bin/who"
        return host.run([*inside, "curl", "-s", "--max-time", "2", url], check=False).stdout

    until("the friend gets an answer", lambda: answer("friend"), holds=lambda said: said.startswith("notes-0"))
    until("the stranger gets none", lambda: answer("stranger"), holds=lambda said: not said.strip())
    assert answer("friend").startswith("notes-0")

    here.delete("Pod", "notes-0")
    again = here.pod_when(
        "notes-0", "runs anew", lambda p: is_live(p) and p["metadata"]["uid"] != first["metadata"]["uid"]
    )
    assert again["spec"]["nodeName"] == first["spec"]["nodeName"], "it is where its data is"
    assert "hello" in cluster.cli("exec", "-n", here.name, "notes-0", "--", "cat", "/data/note")
    claims = [claim["metadata"]["name"] for claim in here.objects("PersistentVolumeClaim")]
    cluster.cli("delete", "-n", here.name, "-f", str(EXAMPLE))
    until("its pods are gone", lambda: here.pods("notes"), holds=lambda left: not left)
    assert [claim["metadata"]["name"] for claim in here.objects("PersistentVolumeClaim")] == claims, "data is kept"
