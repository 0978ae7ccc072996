"""Compare the output formats of `get` with kubectl's."""

from __future__ import annotations

from pathlib import Path

from tests.support.apiserver.samples import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    PODS,
    SERVICES,
    config_map,
    deployment,
    pod,
    service,
)
from tests.support.cli.kubectl_comparison import both

JSONPATHS = [
    "{.items[*].metadata.name}",
    "{.items[0].metadata.labels}",
    '{range .items[*]}{.metadata.name}{"\\t"}{.spec.containers[*].image}{"\\n"}{end}',
    "{range .items[*]}{.metadata.name}: {range .spec.containers[*]}{.name},{end};{end}",
    "{.items[?(@.metadata.name=='web-2')].spec.restartPolicy}",
    "{.items[*]['metadata.name','kind']}",
    "{..image}",
    "{.items[1:].metadata.name} and {.items[-1:].metadata.name}",
    "{.nothing.there}",
    "{.items[0].spec.terminationGracePeriodSeconds}",
]


async def test_get_shows_what_kubectl_shows(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for name in ("web-10", "web-2", "db"):
            await two.put(PODS, pod(name))
        await two.put(SERVICES, service("web", clusterIP="10.96.0.7", selector={"app": "web"}))
        await two.put(CONFIG_MAPS, config_map("c", text="a\nb\n", time="8:30", mode="0o17", yes="y", one="1", line="x"))
        await two.put(DEPLOYMENTS, deployment())

        assert len(await two("get", "pods")) > 100
        await two("get", "pods,svc,deploy")
        await two("get", "pods", "-o", "wide", "-A")
        await two("get", "pods", "-o", "name")
        await two("get", "pod/db", "deploy/web")
        await two("get", "pods", "db", "web-2", "--show-labels", "--no-headers")
        await two("get", "pods", "-L", "app,a/b", "--show-kind")
        await two("get", "pods", "--sort-by=.metadata.name")
        await two("get", "pods", "--sort-by", "{.metadata.name}", "-o", "name")
        await two("get", "pods", "--field-selector=metadata.name=db")
        await two("get", "pods", "-l", "app=nothing")
        await two("get", "pod", "nope", fails=True)
        await two("get", "pod", "nope", "--ignore-not-found")
        await two("get", "cm", "c", "-o", "jsonpath={.data}")
        assert "managedFields" in await two("get", "pod", "db", "-o", "yaml", "--show-managed-fields", own_words=True)
        columns = "Name:.metadata.name,LABELS:.metadata.labels,images:spec.containers[*].image,X:.nothing"
        await two("get", "pods", "-o", f"custom-columns={columns}")
        await two("get", "pods", "db", "--no-headers", "-o", f"custom-columns={columns}")
        await two("get", "--raw", "/api/v1/namespaces/default/pods/nope", fails=True)
        for template in JSONPATHS:
            await two("get", "pods", "-o", f"jsonpath={template}")
        for path in (
            "{.data.time}",
            ".data.time",
            "data.time",
        ):  # kubectl requires the braces
            assert (await two.cli("get", "cm", "c", "-o", f"jsonpath={path}")).stdout == "8:30"


async def test_yaml_and_json_output_match_kubectl(tmp_path: Path) -> None:
    """Both programs read from the same server, so that generated metadata is identical."""
    async with both(tmp_path) as two:
        await two.put(CONFIG_MAPS, config_map("c", text="a\nb\n", time="8:30", mode="0o17", yes="y", one="1", line="x"))
        await two.put(PODS, pod("db"))
        for words in (("cm", "c", "-o", "yaml"), ("pod", "db", "-o", "json"), ("pods,cm", "-o", "yaml")):
            theirs = await two.kubectl_on_ours("get", *words)
            assert (await two.cli("get", *words)).stdout == theirs.stdout
