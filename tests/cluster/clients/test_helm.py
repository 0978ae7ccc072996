"""Tests of Helm with our own chart, which contains every kind, and with published charts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from orchestr8.api.kinds import KINDS
from tests.cluster.clients import packages
from tests.cluster.clients.objects import IMAGE, NO_IMAGE
from tests.cluster.clients.programs import Program

_CHART = str(Path(__file__).with_name("chart"))
_IMAGE = f"--set=image={IMAGE}"
_LITTLE = ("--set=everything=false", _IMAGE)
_READY = ("--wait", "--timeout=50s")
_GREETING = "jsonpath={.data.greeting}"
# Kinds that the cluster or its administrators write, and that no chart includes.
_IN_NO_CHART = {
    "APIService",
    "CertificateSigningRequest",
    "ClusterSettings",
    "ControllerRevision",
    "Event",
    "Lease",
    "LoadedImage",
    "PodCertificateRequest",
    "Node",
}


@pytest.fixture(scope="module")
def program() -> Path:
    return packages.helm()


@pytest.fixture(scope="module")
def third_party_charts() -> Path:
    """Return the directory of third-party networking, cloud and autoscaler charts."""
    return packages.magnum_charts()


@pytest.fixture(scope="module")
def dask_chart() -> Path:
    """Return the chart of an operator with CustomResourceDefinitions of up to half a MiB."""
    return packages.dask_chart()


@pytest.fixture
def helm(program: Path, kubectl: Program) -> Iterator[Program]:
    """Return Helm, run as the administrator.

    Teardown deletes the cluster-scoped objects of release ``r``.
    """
    result = Program(str(program), kubectl.kubeconfig, kubectl.home, kubectl.namespace)
    before = _names(kubectl, "crd")
    yield result
    result("uninstall", "r", "--ignore-not-found", "--no-hooks")
    for name in _names(kubectl, "crd") - before:
        kubectl("delete", "crd", name, "--timeout=30s")


def _names(kubectl: Program, kind: str) -> set[str]:
    return set(kubectl.out("get", kind, "-o", "jsonpath={.items[*].metadata.name}").split())


def _history(helm: Program) -> list[str]:
    return [revision["status"] for revision in json.loads(helm.out("history", "r", "-o", "json"))]


def test_a_chart_of_every_kind(helm: Program, kubectl: Program) -> None:
    helm("install", "r", _CHART, _IMAGE, "--no-hooks", "--wait-for-jobs", *_READY)
    manifest = helm("get", "manifest", "r").stdout
    held = {document["kind"] for document in yaml.safe_load_all(manifest)}
    # The chart's only Pod is a test hook, and CRDs have their own directory, so neither is in the manifest.
    assert {kind.kind for kind in KINDS if kind.stored} - held == _IN_NO_CHART | {"CustomResourceDefinition", "Pod"}
    kubectl("get", "-f", "-", stdin=manifest)
    assert kubectl.out("get", "berth", "north", "-o", "jsonpath={.spec}") == '{"lit":true,"metres":120}'
    assert kubectl.out("get", "statefulset", "crane", "-o", "jsonpath={.status.readyReplicas}") == "1"

    helm("uninstall", "r", *_READY)
    assert kubectl("get", "-f", "-", "--ignore-not-found", "-o", "name", stdin=manifest).stdout == ""
    assert "berths.harbour.example" in _names(kubectl, "crd")


@pytest.mark.program("Helm", "ran its main job", "installs, tests, upgrades, rolls back and uninstalls a release")
def test_release_lifecycle(helm: Program, kubectl: Program) -> None:
    output = helm("install", "r", _CHART, *_LITTLE, *_READY).stdout
    assert "STATUS: deployed" in output and "r says hello." in output
    assert kubectl.out("get", "deployment", "web", "-o", "jsonpath={.status.readyReplicas}") == "1"
    assert _names(kubectl, "job") == {"pre-install"}  # the post-install Job is deleted on success
    output = helm("test", "r", "--logs", "--timeout=50s").stdout
    assert "Phase:          Succeeded" in output and "heard hello" in output

    helm("upgrade", "r", _CHART, *_LITTLE, "--set=greeting=bye,pennant=false", *_READY)
    assert kubectl.out("get", "cm", "web", "-o", _GREETING) == "bye"
    assert "pennant" not in _names(kubectl, "cm")
    assert _names(kubectl, "job") == {"pre-install", "pre-upgrade"}
    assert json.loads(helm.out("get", "values", "r", "-o", "json"))["greeting"] == "bye"

    stuck = ("--reuse-values", f"--set=image={NO_IMAGE}", "--no-hooks", "--wait", "--timeout=3s")
    assert "context deadline exceeded" in helm("upgrade", "r", _CHART, *stuck, code=1).stderr
    assert _history(helm) == ["superseded", "deployed", "failed"]

    helm("rollback", "r", "1", *_READY)
    assert _history(helm) == ["superseded", "superseded", "failed", "deployed"]
    assert kubectl.out("get", "cm", "web", "-o", _GREETING) == "hello"
    assert "pennant" in _names(kubectl, "cm")
    (listed,) = json.loads(helm.out("list", "-o", "json"))
    assert (listed["name"], listed["revision"], listed["status"]) == ("r", "4", "deployed")
    assert "DESCRIPTION: Rollback to 1" in helm.out("status", "r")

    helm("uninstall", "r", *_READY)
    assert helm.out("list", "--short") == "" == kubectl.out("get", "secret", "-l", "owner=helm", "-o", "name")
    assert "post-delete" in _names(kubectl, "job") and "web" not in _names(kubectl, "deployment")


def test_upgrade_overwrites_foreign_changes_only_when_forced(helm: Program, kubectl: Program) -> None:
    helm("install", "r", _CHART, *_LITTLE, "--no-hooks")
    kubectl("patch", "cm", "web", "--type=merge", "-p", '{"data": {"greeting": "ahoy"}}')
    upgrade = ("upgrade", "r", _CHART, *_LITTLE, "--set=greeting=bye", "--no-hooks")
    assert 'conflict with "kubectl-patch"' in helm(*upgrade, code=1).stderr
    assert kubectl.out("get", "cm", "web", "-o", _GREETING) == "ahoy"
    helm(*upgrade, "--force-conflicts")
    assert kubectl.out("get", "cm", "web", "-o", _GREETING) == "bye"


# -- third-party charts: their images are unavailable, so the tests check objects but run no containers ----------


@pytest.mark.parametrize(
    ("chart", "values"),
    [
        ("cilium", "hubble.relay.enabled=true,envoy.enabled=true"),
        ("cluster-autoscaler", "autoDiscovery.clusterName=c"),
        ("openstack-cloud-controller-manager", "secret.create=true"),
    ],
)
@pytest.mark.program("Chart of Cilium", "only a dry run", "the API accepts the rendered objects")
@pytest.mark.program("Chart of cluster-autoscaler", "only a dry run", "the API accepts the rendered objects")
@pytest.mark.program("Chart of OpenStack's cloud controller", "only a dry run", "the API accepts the rendered objects")
def test_rendered_third_party_charts_are_accepted(
    helm: Program, kubectl: Program, third_party_charts: Path, chart: str, values: str
) -> None:
    rendered = helm("template", "r", str(third_party_charts / chart), f"--set={values}").stdout
    output = kubectl("apply", "--dry-run=server", "-f", "-", stdin=rendered).stdout
    assert output.count("created (server dry run)") == sum(map(bool, yaml.safe_load_all(rendered)))


@pytest.mark.program(
    "Chart of Dask's operator", "only installed", "its CRDs accept valid objects and reject invalid ones"
)
def test_third_party_operator_chart_installs_working_crds(helm: Program, kubectl: Program, dask_chart: Path) -> None:
    helm("install", "r", str(dask_chart))
    pods = {"containers": [{"name": "main", "image": NO_IMAGE}]}
    service = {"selector": {"app": "c"}, "ports": [{"port": 8786}]}
    cluster = {
        "apiVersion": "kubernetes.dask.org/v1",
        "kind": "DaskCluster",
        "metadata": {"name": "c"},
        "spec": {"worker": {"replicas": 2, "spec": pods}, "scheduler": {"spec": pods, "service": service}},
    }
    assert "created" in kubectl("apply", "-f", "-", stdin=json.dumps(cluster)).stdout
    service["ports"] = [{"port": "many"}]
    output = kubectl("apply", "-f", "-", stdin=json.dumps(cluster), code=1).stderr
    assert "spec.scheduler.service.ports[0].port" in output
