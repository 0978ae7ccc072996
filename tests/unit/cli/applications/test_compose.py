"""Tests of `orchestr8 compose` against our API, with fake controllers that complete workloads immediately."""

from __future__ import annotations

import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import yaml
from click.testing import CliRunner, Result

from orchestr8.api import kinds
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import STORED_KIND
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.cli.main import main
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.compose import for_release
from orchestr8.compose.convert import convert
from orchestr8.compose.file_versions import overwritten_files_warnings
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.images import DOCKER_STOPPED
from orchestr8.compose.from_docker.traefik import route_objects, setup_object
from orchestr8.compose.from_docker.traefik_setup import TraefikSetup
from orchestr8.compose.inputs_digest import INPUTS_DIGEST, digest_of
from orchestr8.master.applications import restore_points
from orchestr8.master.applications.planners import conversion, project_checks, project_images
from orchestr8.master.leader_tasks import JOB_SOURCES
from orchestr8.master.operations.runner import run_operations
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.compose import edits
from tests.support.compose.samples import one_service, write
from tests.support.seeds import seeds

MERGE = "application/merge-patch+json"
SHOP = "/api/v1/namespaces/shop"
PROJECT = """\
services:
  web: {image: "web:1", ports: ["8080:80"], depends_on: {setup: {condition: service_completed_successfully}}}
  setup: {image: "setup:1", volumes: ["data:/data"]}
  debug: {image: "debug:1", profiles: [debug]}
volumes: {data: }
"""


class Shop:
    """Runs `orchestr8 compose` against an API. Jobs whose image is in ``failing`` fail."""

    def __init__(self, api: Api, kubeconfig: Path) -> None:
        self.api, self._kubeconfig = api, kubeconfig
        self.failing: set[str] = set()

    async def __call__(self, line: str, code: int = 0) -> Result:
        around = {"KUBECONFIG": str(self._kubeconfig), "HOME": str(self._kubeconfig.parent)}
        result = await trio.to_thread.run_sync(partial(CliRunner().invoke, main, f"compose {line}".split(), env=around))
        assert result.exit_code == code, f"{result.output}{result.exception!r}"
        return result

    async def changes(self, line: str) -> list[str]:
        verbs = (" created", " configured", " deleted")
        return [each for each in (await self(line)).stdout.splitlines() if each.endswith(verbs)]

    def names(self) -> set[str]:
        return {f"{kind}/{name}" for kind, namespace, name in self.versions() if namespace == "shop"}

    def versions(self) -> dict[tuple[str, str, str], str]:
        """Return the version of every object, except for the releases and their events."""
        view = self.api.store.view()
        objects = (
            (kind, each.obj.metadata)
            for kind in view.kinds()
            if kind not in (STORED_KIND, "Event")
            for each in view.stored_list(kind)
        )
        return {(kind, each.namespace, each.name): each.resource_version for kind, each in objects}

    def state(self, namespace: str) -> dict[str, dict]:
        stored = (each.obj for kind in edits.KINDS for each in self.api.store.view().stored_list(kind))
        return edits.comparable(codec.to_builtins(each) for each in stored if each.metadata.namespace == namespace)

    async def play_controllers(self) -> None:
        async with self.api.store.watch(self.api.store.revision) as changes:
            async for batch in changes:
                for each in (codec.to_builtins(change.after.obj) for change in batch if change.after is not None):
                    await self._finish(each)

    async def _finish(self, document: dict) -> None:
        if document["kind"] == "Operation":
            return
        kind, metadata = kinds.by_name(document["kind"]), document["metadata"]
        root = "/apis" if kind.group else "/api"
        path = f"{root}/{kind.api_version}/namespaces/{metadata.get('namespace')}/{kind.plural}/{metadata['name']}"
        if metadata.get("deletionTimestamp"):
            await self.api.call("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)
            return
        if kind.kind == "Deployment":
            counts = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas", "availableReplicas"), 1)
            status = {"observedGeneration": metadata["generation"], **counts}
        elif kind.kind == "Job" and not document.get("status", {}).get("conditions"):
            fails = document["spec"]["template"]["spec"]["containers"][0]["image"] in self.failing
            types = ("FailureTarget", "Failed") if fails else ("SuccessCriteriaMet", "Complete")
            times = dict.fromkeys(("startTime",) if fails else ("startTime", "completionTime"), "2026-01-01T00:00:00Z")
            status = {"conditions": [{"type": each, "status": "True"} for each in types], **times}
        else:
            return
        await self.api.call("PATCH", f"{path}/status", {"status": status}, content_type=MERGE)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def convert_in_process(message: bytes, user: str) -> bytes:
        return for_release.answer(message)

    async def inspect_without_nodes(session, requests):
        """These clusters have no node that can inspect an image. The simulation and the cluster tests do."""
        return dict.fromkeys(requests, ImageReport())

    monkeypatch.setattr(conversion, "run_child", convert_in_process)
    monkeypatch.setattr(project_images, "inspect_images", inspect_without_nodes)
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    write({"compose.yaml": PROJECT})


@asynccontextmanager
async def running() -> AsyncIterator[Shop]:
    api, key = Api(), {"key": RecoveryKey(bytes(32)).text().encode()}
    api.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))
    async with kubectl_for(api, Path.cwd().parent) as kubectl, trio.open_nursery() as nursery:
        shop = Shop(api, kubectl.kubeconfig())
        nursery.start_soon(shop.play_controllers)
        nursery.start_soon(run_operations, api.store, api.deps, JOB_SOURCES)
        yield shop
        nursery.cancel_scope.cancel()


async def test_second_up_applies_only_the_changes() -> None:
    async with running() as shop:
        await shop("--profile debug up -d")
        versions = shop.versions()
        assert await shop.changes("up") == [] and shop.versions() == versions
        revision = shop.api.store.revision
        write({"compose.yaml": PROJECT.replace('ports: ["8080:80"], ', "").replace("setup:1", "setup:2")})
        assert "service/web-published deleted (dry run)" in (await shop("up --dry-run")).stdout
        assert shop.api.store.revision == revision
        assert await shop.changes("up") == [
            *("job.batch/setup deleted", "job.batch/setup created"),
            *("networkpolicy.networking.k8s.io/web configured", "service/web-published deleted"),
        ]
        assert "Deployment/debug" in shop.names(), "a profile that is not asked for stays as it is"


async def test_only_project_objects_are_removed_and_volumes_only_on_request() -> None:
    async with running() as shop:
        await shop("up")
        await shop.api.request("POST", f"{SHOP}/configmaps", {"metadata": {"name": "mine"}})
        write({"compose.yaml": one_service(""), "other.yaml": "services: {other: {image: a}}"})
        await shop("-p other -f other.yaml up -n shop")
        assert "setup: no longer in the files" in (await shop("up")).stderr and "Job/setup" in shop.names()
        await shop("up --remove-orphans")
        strangers = {
            "ConfigMap/mine",
            "Deployment/other",
            "Service/other",
            "Service/other-stable-ip",
            "NetworkPolicy/other",
        }
        data = {"PersistentVolumeClaim/data"}
        assert shop.names() == strangers | data | {
            "Deployment/web",
            "Service/web",
            "Service/web-stable-ip",
            "NetworkPolicy/web",
        }
        assert "no service 'wbe'; available services: web" in (await shop("down wbe", code=3)).stderr
        assert "volumes kept: data" in (await shop("down")).stdout and shop.names() == strangers | data
        Path("compose.yaml").unlink()
        await shop("-p shop down -v")
        assert shop.names() == strangers


@pytest.mark.parametrize(
    ("text", "code", "message"),
    [
        (
            PROJECT.replace("data", "mine"),
            4,
            "mine already exists in namespace shop, and does not belong to project shop",
        ),
        (PROJECT.replace("{data: }", "{data: {external: true}}"), 3, "the PersistentVolumeClaim data does not exist"),
        (one_service("secrets: [a_b]", "secrets: {a_b: {external: true}}"), 3, "generic a-b -n shop --from-file=a_b="),
        (PROJECT.replace("ports:", "dns_search: 'a b', ports:"), 9, "compose.yaml: Deployment web: "),
        (PROJECT.replace("ports:", "runtime: kata, ports:"), 9, "services.web.runtime: not supported"),
    ],
    ids=["foreign", "external-claim", "external-secret", "refused-by-the-api", "refused-key"],
)
async def test_a_project_that_cannot_run_changes_nothing(text: str, code: int, message: str) -> None:
    async with running() as shop:
        await shop.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        await shop.api.request("POST", f"{SHOP}/persistentvolumeclaims", {"metadata": {"name": "mine"}, "spec": spec})
        write({"compose.yaml": text})
        versions = shop.versions()
        assert message in (await shop("up", code)).stderr
        assert shop.versions() == versions


async def test_service_waits_for_dependencies_and_a_failed_job_is_rerun() -> None:
    async with running() as shop:
        shop.failing.add("setup:1")
        assert (
            "web was not started or updated because it depends on setup: job setup has" in (await shop("up", 1)).stderr
        )
        assert "Deployment/web" not in shop.names()
        shop.failing.clear()
        await shop("up")
        write({"compose.yaml": one_service("restart: 'no'")})
        await shop("up")
        assert {"Job/web", "Deployment/web"} & shop.names() == {"Job/web"}


async def test_bind_mounts_pin_pods_to_the_local_or_chosen_node() -> None:
    write({"compose.yaml": one_service("volumes: [./data:/data]")})
    here = {"bootID": "/proc/sys/kernel/random/boot_id", "machineID": "/etc/machine-id"}
    info = {key: Path(path).read_text().strip() if Path(path).exists() else "" for key, path in here.items()}
    async with running() as shop:

        async def node_after(line: str) -> str:
            await shop(line)
            deployment = await shop.api.request("GET", "/apis/apps/v1/namespaces/shop/deployments/web")
            return deployment["spec"]["template"]["spec"]["nodeSelector"]["kubernetes.io/hostname"]

        assert "--bind-node" in (await shop("up", code=9)).stderr
        for name, status in (("w1", {}), ("w2", {"nodeInfo": info})):
            node = {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}, "status": status}
            await shop.api.request("POST", "/api/v1/nodes", node)
        assert [await node_after(line) for line in ("up", "up --bind-node w1", "up")] == ["w2", "w1", "w1"]
        await shop("up --bind-node w3", code=3)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
async def test_random_edits_end_as_a_fresh_start_would(seed: int) -> None:
    async with running() as shop:
        for text in edits.versions(seed, 8, "app"):
            write({"compose.yaml": text})
            await shop("up --remove-orphans")
        await shop("up -n fresh")
        assert shop.state("shop") == shop.state("fresh") and "PersistentVolumeClaim/files" in shop.names()
        assert await shop.changes("up") == []


async def test_force_recreate_replaces_chosen_services_and_those_that_restart_with_them() -> None:
    rest = "  db: {image: a}\n  app: {image: a, depends_on: {web: {condition: service_started, restart: true}}}\n"
    write({"compose.yaml": one_service("depends_on: [db]", rest + "  job: {image: a, restart: 'no'}")})
    async with running() as shop:
        await shop("up")
        assert await shop.changes("up --force-recreate web") == ["deployment.apps/web configured"]
        assert await shop.changes("up") == ["deployment.apps/app configured"]
        assert await shop.changes("up --force-recreate job") == ["job.batch/job deleted", "job.batch/job created"]
        assert await shop.changes("up") == []
        assert "require --build" in (await shop("up --local", code=2)).stderr


async def test_a_service_never_runs_in_two_pods_at_once() -> None:
    async with running() as shop:
        write({"compose.yaml": one_service("", "  db: {image: a, network_mode: 'service:web'}")})
        await shop("up web")
        write({"compose.yaml": one_service("", "  db: {image: a}")})
        assert "db still runs in the pod of web" in (await shop("up db", code=4)).stderr
        assert (await shop.changes("up"))[0] == "deployment.apps/web deleted"
        assert {"Deployment/web", "Deployment/db"} <= shop.names()


def test_convert_needs_no_cluster_and_warns_about_start_order() -> None:
    def convert(*words: str) -> tuple[list[dict], str]:
        result = CliRunner().invoke(main, ["compose", "-f-", "convert", *words], PROJECT, {"KUBECONFIG": "/nowhere"})
        assert result.exit_code == 0, result.output
        return list(yaml.safe_load_all(result.stdout)), result.stderr

    (namespace, *objects), warnings = convert()
    assert (namespace["kind"], namespace["metadata"]["name"]) == ("Namespace", "shop")
    assert {each["metadata"]["namespace"] for each in objects} == {"shop"}
    assert "services.web.depends_on: `apply` ignores the start order" in warnings
    assert [each["metadata"]["namespace"] for each in convert("-n", "other")[0]] == ["other"] * len(objects)


def test_docker_only_command_suggests_the_equivalent() -> None:
    result = CliRunner().invoke(main, ["compose", "exec", "web", "sh"])
    assert result.exit_code == 2 and "orchestr8 exec -n PROJECT" in result.stderr


async def test_digest_of_secrets_is_keyed_without_replacing_the_pods_of_a_release() -> None:
    def digests(namespace: str) -> list[str]:
        return [digest_of(shop.state(namespace)[name]) for name in ("Deployment/web", "Job/setup")]

    services = """services:
      web: {image: "web:1", env_file: secret.env, depends_on: {setup: {condition: service_completed_successfully}}}
      setup: {image: "setup:1", env_file: secret.env}
    """
    write({"compose.yaml": services, "secret.env": "PASSWORD=one\n"})
    async with running() as shop:
        await shop("up")
        await shop("up -n other")
        assert await shop.changes("up") == []
        keyed = digests("shop")
        assert len({*keyed, *digests("other")}) == 4
        write({"secret.env": "PASSWORD=two\n"})
        await shop("up")
        assert not set(digests("shop")) & set(keyed)

        with pytest.MonkeyPatch.context() as patch:  # tests/integration/compose compares this with the release
            patch.setattr(
                for_release, "convert", lambda *given: convert(*given[:2], replace(given[2], digest_key=None))
            )
            await shop("up -n released")
        plain = digests("released")
        assert await shop.changes("up -n released") == ["secret/shop-inputs-digest-key created"]
        write({"compose.yaml": services.replace("web:1", "web:2")})
        await shop("up -n released")
        assert [a == b for a, b in zip(plain, digests("released"), strict=True)] == [False, True]
        assert await shop.changes("up -n released") == []


@pytest.mark.parametrize("is_from_release", [False, True])
async def test_each_revision_keeps_its_env_files_secrets_and_configs(is_from_release: bool) -> None:
    def values(template: dict) -> list[str]:
        spec, state = template["spec"], shop.state("shop")
        names = [f"Secret/{spec['containers'][0]['envFrom'][0]['secretRef']['name']}"]
        names += [f"Secret/{each['secret']['secretName']}" for each in spec["volumes"] if "secret" in each]
        return [value for name in names for value in state[name]["data"].values()]

    async def up_with(value: str) -> dict:
        write({"web.env": f"A={value}", "file": value})
        await shop("up")
        return shop.state("shop")["Deployment/web"]["spec"]

    rest = "secrets: {key: {file: file}}\nconfigs: {conf: {file: file}}"
    write({"compose.yaml": one_service("env_file: web.env, secrets: [key], configs: [conf]", rest)})
    async with running() as shop:
        with pytest.MonkeyPatch.context() as patch:
            if is_from_release:
                patch.setattr(
                    for_release, "convert", lambda *given: convert(*given[:2], replace(given[2], digest_key=None))
                )
            good = await up_with("good")
        assert await up_with("good") == good
        sets, metadata = "/apis/apps/v1/namespaces/shop/replicasets", {"name": "web-1", **good["template"]["metadata"]}
        spec = {key: good[key] for key in ("selector", "template")}
        await shop.api.request("POST", sets, {"metadata": metadata, "spec": spec})
        bad = await up_with("bad")
        assert values(good["template"]) == ["Z29vZA=="] * 3
        assert values(bad["template"]) == ["YmFk"] * 3
        await shop.api.request("DELETE", f"{sets}/web-1")
        assert [each.split()[-1] for each in await shop.changes("up")] == ["deleted"] * 3


@pytest.mark.parametrize(("digest", "warns"), [("b" * 10, True), ("a" * 10, False), ("b" * 20, False)])
def test_a_rollback_warns_of_values_that_a_release_has_overwritten(digest: str, warns: bool) -> None:
    def revision(number: int, digest: str) -> SimpleNamespace:
        spec = {"containers": [{"envFrom": [{"secretRef": {"name": "web-env-file"}}]}]}
        return SimpleNamespace(
            number=number, template={"metadata": {"annotations": {INPUTS_DIGEST: digest}}, "spec": spec}
        )

    warnings = overwritten_files_warnings({1: revision(1, "a" * 10), 2: revision(2, digest)}, 1)
    assert ("secret/web-env-file may have been overwritten" in "".join(warnings)) == warns


async def test_a_restore_point_is_requested_before_a_changed_job_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    async def take_restore_point(deps: object, workload: Deployment, new_image: str, **_: object) -> None:
        points.append((workload.metadata.name, new_image, shop.versions()))

    points: list[tuple] = []
    monkeypatch.setattr(restore_points, "take_restore_point", take_restore_point)
    async with running() as shop:
        write({"compose.yaml": PROJECT.replace("services:", "services:\n  store: {image: 'store:1'}")})
        await shop("up")
        versions = shop.versions()
        write(
            {"compose.yaml": Path("compose.yaml").read_text().replace("web:1", "web:2").replace("setup:1", "setup:2")}
        )
        await shop("up")
        assert points == [("web", "web:2", versions)]


async def test_an_interrupted_update_continues_and_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    async with running() as shop:
        await shop("up")
        write({"compose.yaml": PROJECT.replace("web:1", "web:2")})
        with monkeypatch.context() as patch:
            patch.setattr(OutputPrinter, "print_lines", interrupt)
            text = (await shop("up", code=1)).stderr  # only the real entry point makes it 130
        assert "continues in the cluster" in text and "orchestr8 rollout cancel release-shop-" in text
        assert await shop.changes("up") == []


@pytest.mark.parametrize(
    ("text", "code", "message"),
    [
        ("services: {web: {build: ., runtime: kata}}", 9, "runtime: not supported"),
        ("services: {web: {build: missing}}", 1, "must be a directory"),
        ("services: {web: {build: .}}", 1, "Dockerfile does not exist"),
        (PROJECT.replace("{data: }", "{data: {external: true}}"), 3, "create namespace shop"),
    ],
    ids=["key", "context", "dockerfile", "external"],
)
async def test_a_mistake_leaves_no_namespace_behind(text: str, code: int, message: str) -> None:
    write({"compose.yaml": text})
    async with running() as shop:
        revision = shop.api.store.revision
        assert message in (await shop("up --build", code)).stderr and shop.api.store.revision == revision


async def test_large_files_are_previewed_and_copied_into_a_new_namespace() -> None:
    Path("file").write_bytes(content := random.Random(0).randbytes(400_000))
    write({"compose.yaml": one_service("secrets: [key]", "secrets: {key: {file: file}}")})
    async with running() as shop:
        revision = shop.api.store.revision
        assert "web created (dry run)" in (await shop("up --dry-run")).stdout and shop.api.store.revision == revision
        await shop("up")
        assert any(content in each.data.values() for each in shop.api.store.view().list(Secret, "shop"))


async def test_the_release_of_a_move_starts_only_while_docker_is_stopped() -> None:
    async def release_project() -> dict:
        project = {"name": "shop", "text": PROJECT, "up": {"dockerHost": "w1"}}
        body = {"application": {"name": "shop", "image": ""}, "project": project}
        return json.loads((await shop.api.call("POST", "/orchestr8/v1/app-releases/shop", body)).body.splitlines()[-1])

    async with running() as shop:
        await shop.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
        assert "Docker may still run shop" in (await release_project())["error"]["message"] and not shop.names()
        metadata = {"name": "shop-docker-images", "annotations": {DOCKER_STOPPED: "true"}}
        await shop.api.request("POST", f"{SHOP}/configmaps", {"metadata": metadata})
        assert "result" in await release_project()
        assert {"Deployment/web", "Service/web-published"} & shop.names() == {"Deployment/web"}


async def test_an_image_from_docker_is_kept_until_the_file_names_another() -> None:
    def image() -> str:
        return shop.state("shop")["Deployment/web"]["spec"]["template"]["spec"]["containers"][0]["image"]

    imported = "localhost/shop/from-docker/web:0123456789ab"
    data = {"web": json.dumps({"written": "web:1", "name": imported, "architecture": "amd64"}), "setup": "edited"}
    async with running() as shop:
        await shop("up")
        await shop.api.request("POST", f"{SHOP}/configmaps", {"metadata": {"name": "shop-docker-images"}, "data": data})
        await shop("up")
        assert image() == imported
        for name in ("web:2", "web:1"):
            write({"compose.yaml": PROJECT.replace("web:1", name)})
            await shop("up")
            assert image() == name


async def host_report(api: object, host: str) -> dict:
    return {"taken": host == "taken.org", "problems": {}, "enabled": True, "acme": False}


async def test_the_ingresses_of_a_moved_project_follow_its_labels(monkeypatch: pytest.MonkeyPatch) -> None:
    def write_rules(**rules: str) -> None:
        labels = {name: {f"traefik.http.routers.{name}.rule": rule} if rule else {} for name, rule in rules.items()}
        services = {name: {"image": "web:1", "labels": each} for name, each in labels.items()}
        write({"compose.yaml": json.dumps({"services": services})})

    def hosts() -> list[str]:
        return sorted(each.obj.spec.rules[0].host for each in shop.api.store.view().stored_list("Ingress"))

    monkeypatch.setattr(project_checks, "read_host_report", host_report)
    setup = TraefikSetup(settings={}, middlewares={}, exposed_ports={"web": ["80/tcp"], "api": ["81/tcp"]})
    write_rules(web="Host(`web.org`)", api="Host(`api.org`)")
    async with running() as shop:
        assert "create an Ingress" in (await shop("up")).stderr and hosts() == []
        await shop.api.request("POST", f"{SHOP}/secrets", setup_object("shop", setup))
        assert "create an Ingress" not in (await shop("up")).stderr and hosts() == ["api.org", "web.org"]
        assert await shop.changes("up") == []
        versions = shop.versions()
        for rule, code in (("Host(`new.org`) && ClientIP(`192.0.2.1`)", 9), ("Host(`taken.org`)", 4)):
            write_rules(web=rule, api="")
            await shop("up", code=code)
        write_rules(web="Host(`new.org`)")
        await shop("up --dry-run")
        assert shop.versions() == versions
        await shop("up")
        assert hosts() == ["api.org", "new.org"], "a service that still runs keeps its route"
        await shop("up --remove-orphans")
        assert hosts() == ["new.org"]
        write_rules(web="Host(`new.org`)", api="Host(`api.org`)")
        await shop("up api")
        write_rules(web="", api="")
        await shop("up web")
        assert hosts() == ["api.org"]


async def test_up_replaces_the_paths_and_annotations_of_release_0_2(monkeypatch: pytest.MonkeyPatch) -> None:
    def old_objects(*arguments: object) -> list[dict]:
        *others, ingress = route_objects(*arguments)
        ingress["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/rewrite-target": "/$2"}
        ingress["spec"]["rules"][0]["http"]["paths"][0]["path"] = "/admin(/|$)(.*)"
        return [*others, ingress]

    labels = {"traefik.http.routers.web.rule": "Host(`web.org`) && PathPrefix(`/admin`)"}
    write({"compose.yaml": json.dumps({"services": {"web": {"image": "web:1", "labels": labels}}})})
    monkeypatch.setattr(project_checks, "read_host_report", host_report)
    setup = TraefikSetup(settings={}, middlewares={}, exposed_ports={"web": ["80/tcp"]})
    async with running() as shop:
        await shop("up")
        await shop.api.request("POST", f"{SHOP}/secrets", setup_object("shop", setup))
        with monkeypatch.context() as patch:
            patch.setattr(traefik, "route_objects", old_objects)
            await shop("up")
        await shop("up")
        (ingress,) = (each.obj for each in shop.api.store.view().stored_list("Ingress"))
        assert [each.path for each in ingress.spec.rules[0].http.paths] == ["/admin*"]
        assert not any("rewrite" in each for each in ingress.metadata.annotations)


async def test_a_leftover_traefik_is_named_as_the_service_to_remove() -> None:
    async with running() as shop:
        for image in ("traefik:v3", "watchtower"):
            write({"compose.yaml": f"services: {{edge: {{image: '{image}', volumes: ['/run/docker.sock:/s']}}}}"})
            assert ("remove the service edge" in (await shop("up", code=9)).stderr) == (image == "traefik:v3")


async def test_options_that_do_not_fit_a_move_from_docker_are_refused() -> None:
    async with running() as shop:
        for line, text in (
            ("up --from-docker web", "omit web"),
            ("up --from-docker --build", "omit --build"),
            ("up --from-docker --pull always", "omit --pull"),
            ("up --undo", "require --from-docker"),
        ):
            assert text in (await shop(line, code=2)).stderr
        assert shop.names() == set()


async def test_no_service_starts_on_an_unfinished_copy_of_an_external_volume() -> None:
    metadata = {"name": "data", "annotations": {"compose.orchestr8.io/docker-copy": "copying"}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    write({"compose.yaml": PROJECT.replace("{data: }", "{data: {external: true}}")})
    async with running() as shop:
        await shop.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
        await shop.api.request("POST", f"{SHOP}/persistentvolumeclaims", {"metadata": metadata, "spec": spec})
        assert "orchestr8 delete pvc data -n shop" in (await shop("up", code=4)).stderr
        assert shop.names() == {"PersistentVolumeClaim/data"}
