"""Compare `wait`, `auth`, `events`, `explain` and the discovery commands with kubectl's."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Any

import trio

from tests.support.apiserver.samples import DEPLOYMENTS, PODS, pod
from tests.support.apiserver.versions.crontabs import define, definition, version
from tests.support.cli.changing_verbs import web
from tests.support.cli.kubectl_comparison import both

EVENTS = "/api/v1/namespaces/default/events"
READY = {"status": {"conditions": [{"type": "Ready", "status": "True"}], "phase": "Running"}}


async def test_wait(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(PODS, pod("a"))
        await two.put(PODS, pod("b"))
        await two.put(DEPLOYMENTS, web())
        await two("wait", "--for=condition=Ready", "pod/a", "--timeout=0", fails=True)
        await two("wait", "--for=condition=Ready", "pod/nope", fails=True)
        await two("wait", "--for=create", "pod/nope", "--timeout=1s", fails=True)
        await two("wait", "--for=delete", "pod/nope")
        await two("wait", "--for=delete", "pods", "-l", "app=nope")
        await two("wait", "--for=condition=Ready", "pods", "-l", "app=nope", fails=True)
        await two("wait", "--for=x", "pod/a", fails=True)
        await two("wait", "pod/a", fails=True)
        await two("wait", "--for=jsonpath={.metadata.labels}=2", "pod/a", "--timeout=1s", fails=True)
        assert await two("wait", "--for=jsonpath={.spec.replicas}=2", "deploy/web", "-o", "name")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(two, "wait", "--for=condition=ready", "pods", "--all", "--timeout=1m"))
            for name in "ab":
                await two.patch(f"{PODS}/{name}/status", READY)
        assert await two("wait", "--for=condition=Ready=true", "pod", "a") == "pod/a condition met\n"
        assert await two("wait", "--for=create", "--for=jsonpath={.status.phase}=Running", "pod/a")


async def test_auth(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        assert await two("auth", "can-i", "create", "pods") == "yes\n"
        assert await two("auth", "can-i", "create", "deploy/web", "--as=jo", fails=True)
        assert await two("auth", "can-i", "get", "pods", "--subresource=log", "--as=jo", "-A", fails=True)
        assert await two("auth", "can-i", "get", "pods", "--as=jo", "-q", fails=True) == ""
        await two("auth", "can-i", "get", "/healthz", "--as=jo")
        await two("auth", "can-i", "get", "/metrics", "--as=jo", fails=True)
        await two("auth", "can-i", "frob", "frobs")
        await two("auth", "can-i", "get", "nodes", "--as=jo", "-A", fails=True)
        await two("auth", "can-i", "get", fails=True)
        assert await two("auth", "can-i", "--list", "--as=jo")
        assert await two("auth", "can-i", "--list", "--no-headers")
        assert await two("auth", "whoami")
        assert await two("auth", "whoami", "--as=jo", "--as-group=dev", "-o", "jsonpath={.status.userInfo.groups}")


def event(name: str, kind: str = "Pod", **more: Any) -> dict[str, Any]:
    """Return an event from years ago, so that both programs show the same age."""
    of = {"apiVersion": "apps/v1" if kind == "Deployment" else "v1", "kind": kind, "name": "a", "namespace": "default"}
    defaults = {"reason": "Pulled", "message": "it was pulled\n", "type": "Normal"}
    metadata = {"name": name, "namespace": "default"}
    return {"apiVersion": "v1", "kind": "Event", "metadata": metadata, "involvedObject": of, **defaults, **more}


async def test_events(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        assert await two("events") == ""
        assert "No events found in default namespace." in (await two.cli("events")).stderr
        first, last = "2001-01-01T00:00:00Z", "2011-01-01T00:00:00Z"
        new = {"eventTime": "2005-01-01T00:00:00.000000Z", "reportingComponent": "x", "reportingInstance": "y"}
        goes_on = {"count": 3, "lastObservedTime": "2008-01-01T00:00:00.000000Z"}
        for each in (
            event("a", firstTimestamp=first, lastTimestamp=last, count=4),
            event("b", firstTimestamp=first, lastTimestamp=first, type="Warning"),
            event("c", "Deployment", **new, action="z"),
            event("d", **new, action="z", series=goes_on),
        ):
            await two.put(EVENTS, each)
        assert len((await two("events")).splitlines()) == 5
        assert await two("events", "-A", "--no-headers")
        assert await two("events", "--for", "deploy/a")
        assert await two("events", "--types=Warning", "--for=pod/a")
        assert await two("events", "-o", "jsonpath={.items[*].metadata.name}") == "b c d a"
        await two("events", "--types=x", fails=True)
        await two("events", "--for=a", fails=True)


async def test_explain(tmp_path: Path) -> None:
    """Cover every type of field that a schema can have."""
    described = {
        "type": "string",
        "description": "First.\n\nThen so many words that a line of a terminal " + "is " * 20,
    }
    fields = {
        "mode": {**described, "enum": ["Fast", ""]},
        "port": {"x-kubernetes-int-or-string": True},
        "lists": {"type": "array", "items": {"type": "array", "items": {"type": "string"}}},
        "objects": {"type": "array", "items": {"type": "object", "properties": {"x": described}}},
        "map": {"type": "object", "additionalProperties": {"type": "object", "properties": {"y": {"type": "integer"}}}},
    }
    spec = {"type": "object", "description": "What is wanted.", "required": ["mode"], "properties": fields}
    async with both(tmp_path) as two:
        for api in (two.theirs, two.ours):
            await define(api, definition(versions=[version(spec=spec)]))
        for path in ("", ".spec", ".spec.mode", ".spec.port", ".spec.objects", ".spec.objects.x", ".spec.map.y"):
            assert await two("explain", f"crontab{path}")
        for path in ("crontab", "pods", "deploy.spec.template", "hpa --api-version=autoscaling/v1"):
            await two("explain", "--recursive", *path.split())
        for path in ("pods.spec.containers", "deploy.spec", "svc.spec.ports.port", "clustersettings.spec"):
            await two("explain", path)
        result = await two.cli("explain", "cm.nope")
        assert result.exit_code == 1 and '"nope" does not exist' in result.stderr


async def test_every_served_version_can_be_requested(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        reference = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
        scaler = {
            "apiVersion": "autoscaling/v1",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "a"},
            "spec": {"maxReplicas": 3, "scaleTargetRef": reference},
        }
        await two("create", "-f", "-", stdin=json.dumps(scaler))
        version_of = "-o=jsonpath={.apiVersion}"
        assert await two("get", "horizontalpodautoscalers.v1.autoscaling", "a", version_of) == "autoscaling/v1"
        assert await two("get", "hpa", "a", version_of) == "autoscaling/v2"
        assert (await two.cli("apply", "-f", "-", stdin=json.dumps(scaler))).exit_code == 0


async def test_api_resources_and_api_versions(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for api in (two.theirs, two.ours):
            await define(api)
        assert "crontabs" in await two("api-resources")
        await two("api-resources", "-o", "wide", "--api-group=apps", "--no-headers")
        await two("api-resources", "-o", "name", "--namespaced=false", "--verbs=list,delete")
        await two("api-resources", "--sort-by=kind")
        assert "autoscaling/v1\n" in await two("api-versions")
