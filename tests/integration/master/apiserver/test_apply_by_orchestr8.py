"""Tests of `orchestr8 apply` against the real handler, alone and alternating with the real kubectl."""

from __future__ import annotations

import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from click.testing import CliRunner

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.cli.main import main
from orchestr8.master.controllers.cluster import custom_resource_definitions
from tests.support.apiserver.apply import scale
from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, SERVICES, config_map, deployment, service
from tests.support.apiserver.versions.apply import defined
from tests.support.apiserver.versions.crontabs import CRONTABS, control, crontab, definition

Apply = Callable[..., Awaitable[str]]


@pytest.fixture
async def kubectl(api: Api, tmp_path: Path) -> AsyncIterator[Kubectl]:
    async with kubectl_for(api, tmp_path) as client:
        yield client


@pytest.fixture
def apply(kubectl: Kubectl, tmp_path: Path) -> Apply:
    """Return a function that runs `orchestr8 apply` and returns its output, including warnings."""

    async def run(manifest: Any, *words: str, code: int = 0) -> str:
        environment = {"KUBECONFIG": str(kubectl.kubeconfig()), "HOME": str(tmp_path)}
        invoke = partial(
            CliRunner().invoke, main, ["apply", "-f", "-", *words], input=json.dumps(manifest), env=environment
        )
        result = await trio.to_thread.run_sync(invoke)
        assert result.exit_code == code, result.output
        return str(result.output)

    return run


async def test_apply_reports_created_unchanged_and_configured(api: Api, apply: Apply) -> None:
    assert await apply(config_map(a="1", b="2"), "--dry-run") == "configmap/c created (dry run)\n"
    assert await apply(config_map(a="1", b="2")) == "configmap/c created\n"
    assert await apply(config_map(a="1", b="2")) == "configmap/c unchanged\n"
    assert await apply(config_map(a="1"), "--dry-run") == "configmap/c configured (dry run)\n"
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "1", "b": "2"}
    assert await apply(config_map(a="1")) == "configmap/c configured\n"
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "1"}


@pytest.mark.parametrize(
    "before",
    [
        ("apply",),
        ("apply", "--server-side"),
        ("create", "--save-config"),
        ("apply", "--field-manager=orchestr8-client-side-apply"),
    ],
)
async def test_fields_removed_from_the_file_are_pruned_after_any_apply_mode(
    api: Api, kubectl: Kubectl, apply: Apply, before: tuple[str, ...]
) -> None:
    probe = {"httpGet": {"path": "/", "port": 80}}
    first = deployment()
    first["metadata"]["labels"] = {"a": "1", "b": "2"}
    first["spec"]["revisionHistoryLimit"] = 3
    container = first["spec"]["template"]["spec"]["containers"][0]
    first["spec"]["template"]["spec"]["containers"].append({"name": "log", "image": "log:1"})
    container |= {"livenessProbe": probe, "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]}
    await kubectl(*before, "-f", "-", stdin=json.dumps(first))
    remembered = "--server-side" not in before  # otherwise this apply adds the annotation
    assert await apply(first) == f"deployment.apps/web {'unchanged' if remembered else 'configured'}\n"

    second = deployment()
    second["metadata"]["labels"] = {"a": "1"}
    second["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "B", "value": "2"}]
    shown = json.loads(await apply(second, "--dry-run", "-o", "json"))
    assert await apply(second) == "deployment.apps/web configured\n"
    live = await api.request("GET", f"{DEPLOYMENTS}/web")
    assert shown["spec"] == live["spec"]
    assert live["metadata"]["labels"] == {"a": "1"} and live["spec"]["revisionHistoryLimit"] == 10
    (left,) = live["spec"]["template"]["spec"]["containers"]
    assert left["env"] == [{"name": "B", "value": "2"}] and "livenessProbe" not in left

    await kubectl("apply", "-f", "-", stdin=json.dumps(first))
    assert await apply(second) == "deployment.apps/web configured\n"
    assert (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"] == live["spec"]


async def test_kubectl_apply_works_after_orchestr8_apply(api: Api, kubectl: Kubectl, apply: Apply) -> None:
    await apply(config_map(a="1", b="<2>"))
    result = await kubectl("apply", "-f", "-", stdin=json.dumps(config_map(a="1", b="<2>")))
    assert (result.stdout, result.stderr) == ("configmap/c unchanged\n", "")
    await kubectl("apply", "-f", "-", stdin=json.dumps(config_map(a="1")))
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "1"}


async def test_apply_overwrites_its_own_fields_and_keeps_others(api: Api, kubectl: Kubectl, apply: Apply) -> None:
    await apply(config_map(a="1", b="2"))
    by_hand = {"data": {"a": "7", "b": "7", "theirs": "7"}}
    await kubectl("patch", "configmap", "c", "--type=merge", "-p", json.dumps(by_hand))
    assert await apply(config_map(a="1")) == "configmap/c configured\n"
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "1", "theirs": "7"}


async def test_replicas_are_ignored_while_an_autoscaler_manages_them(api: Api, kubectl: Kubectl, apply: Apply) -> None:
    await apply(deployment(replicas=2))
    scale(api, 5)
    await kubectl("autoscale", "deployment/web", "--max=9")
    changed = deployment(replicas=2)
    changed["spec"]["revisionHistoryLimit"] = 3
    output = await apply(changed)
    assert "spec.replicas was ignored because HorizontalPodAutoscaler web manages it: remove it from" in output
    assert "deployment.apps/web configured\n" in output
    spec = (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]
    assert (spec["replicas"], spec["revisionHistoryLimit"]) == (5, 3)
    await kubectl("delete", "hpa", "web")
    assert "and has been overwritten" in await apply(changed)
    assert (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]["replicas"] == 2


async def test_overwriting_a_field_warns_with_its_previous_manager(api: Api, apply: Apply) -> None:
    await api.call(
        "PATCH", f"{CONFIG_MAPS}/c?fieldManager=helm", config_map(a="1"), content_type="application/apply-patch+yaml"
    )
    assert 'warning: data.a was set by "helm" and has been overwritten' in await apply(config_map(a="2"))


async def test_duplicate_env_variables_are_applied_as_written(api: Api, apply: Apply) -> None:
    def with_modes(*values: str) -> Any:
        body = deployment(replicas=0)
        variables = [{"name": "MODE", "value": value} for value in values]
        body["spec"]["template"]["spec"]["containers"][0]["env"] = variables
        return body

    async def modes() -> list[str]:
        live = await api.request("GET", f"{DEPLOYMENTS}/web")
        return [each["value"] for each in live["spec"]["template"]["spec"]["containers"][0]["env"]]

    for number, values in enumerate([("test", "live"), ("test",), ("a", "b", "a"), ("b", "a"), ("b",)]):
        for verb in ("configured" if number else "created", "unchanged"):
            assert f"deployment.apps/web {verb}\n" in await apply(with_modes(*values))
            assert await modes() == list(values)


async def test_a_port_for_tcp_and_udp_keeps_both(api: Api, apply: Apply) -> None:
    def dns(*protocols: str) -> Any:
        ports = [{"name": each.lower(), "port": 53, "protocol": each} for each in protocols]
        return {**service(), "spec": {**service()["spec"], "ports": ports}}

    for protocols in (("TCP", "UDP"), ("UDP", "TCP"), ("UDP",), ("TCP", "UDP")):
        await apply(dns(*protocols))
        assert [each["protocol"] for each in (await api.request("GET", f"{SERVICES}/web"))["spec"]["ports"]] == [
            *protocols
        ]


async def test_large_objects_are_applied_without_the_last_applied_annotation(api: Api, apply: Apply) -> None:
    small = config_map(a="1", b="2")
    await apply(small)
    for size in (300_000, 900_000):
        large = config_map(a="x" * size)
        assert await apply(large) == "configmap/c configured\n"
        assert await apply(large) == "configmap/c unchanged\n"
        live = await api.request("GET", f"{CONFIG_MAPS}/c")
        assert live["data"] == large["data"] and LAST_APPLIED not in live["metadata"].get("annotations", {})
    await apply(small)
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == small["data"]


async def test_object_too_large_to_duplicate_in_an_annotation_is_applied(api: Api, apply: Apply) -> None:
    many = deployment()
    many["spec"]["template"]["metadata"]["annotations"] = {"a": "x" * 200_000}
    assert await apply(many) == "deployment.apps/web created\n"
    assert await apply(many) == "deployment.apps/web unchanged\n"


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        ('"replicas"', '"replica"', 'unknown field "spec.replica", did you mean replicas?'),
        ('"image"', '"Image"', 'unknown field "spec.template.spec.containers[0].Image", did you mean image?'),
        ('"replicas": 2', '"replicas": "2"', "spec.replicas must be a number, without quotes"),
        ('"app": "web"', '"app": 1', "spec.selector.matchLabels.app must be a string: put it in quotes"),
        ('"containers": [', '"containers": 5, "x": [', "spec.template.spec.containers: expected list, got integer"),
        ('"Deployment"', '"deployment"', "the cluster does not serve deployment in apps/v1; did you mean Deployment?"),
        ('"apps/v1"', '"apps/v1beta2"', "the cluster does not serve Deployment in apps/v1beta2; it serves apps/v1"),
        ('"name": "web"', '"name": "web/status"', "metadata.name 'web/status' is invalid"),
    ],
)
async def test_manifest_typos_get_specific_errors(apply: Apply, before: str, after: str, message: str) -> None:
    text = json.dumps(deployment())
    assert before in text
    assert message in await apply(json.loads(text.replace(before, after, 1)), code=9)


async def test_crd_and_its_objects_can_share_one_file(api: Api, apply: Apply, monkeypatch: pytest.MonkeyPatch) -> None:
    both = {"apiVersion": "v1", "kind": "List", "items": [definition(), crontab(image="i")]}
    monkeypatch.setattr(
        time, "sleep", lambda _: trio.from_thread.run_sync(control, api, custom_resource_definitions)
    )  # run the controller while the command waits
    assert (await apply(both)).splitlines()[1] == "crontab.stable.example.com/c created"


async def test_list_items_are_pruned_from_custom_resources(api: Api, kubectl: Kubectl, apply: Apply) -> None:
    await defined(api)
    first = crontab(steps=[{"name": "a", "run": "x"}, {"name": "b"}], image="i:1")
    await kubectl("apply", "-f", "-", stdin=json.dumps(first))
    assert "unchanged" in await apply(first)
    await apply(crontab(steps=[{"name": "b"}]))
    assert (await api.request("GET", f"{CRONTABS}/c"))["spec"] == {"replicas": 1, "steps": [{"name": "b"}]}
