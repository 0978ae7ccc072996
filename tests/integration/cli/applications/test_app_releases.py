"""Tests of a release's permissions and of what it reveals, against a real master without nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden
from tests.cluster.api import until
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.cli.fixtures import Cli
from tests.support.cli.known_images import record_images

ROUTE = "/orchestr8/v1/app-releases"


@pytest.fixture(scope="module")
def admin() -> Iterator[Cli]:
    with lone_master() as master:
        master.api("member")
        cli = Cli(None, master.directory / "admin", master.directory)
        until("operations are served", lambda: cli("get operations").exit_code, holds=lambda code: code == 0)
        record_images(cli, "web:1")
        yield cli


def release(cli: Cli, namespace: str, application: dict[str, object], **more: object) -> str:
    """Send a request that skips the checks of the command line, and return the response."""
    request = {"application": {"name": "web", "image": "web:1", **application}, **more}
    api = Cluster([cli.kubeconfig], None, None).api
    try:
        return b"".join(api.stream(f"{ROUTE}/{namespace}", method="POST", body=request)).decode()
    except Forbidden as error:
        return error.message
    finally:
        api.close()


def test_release_has_only_the_rights_and_quota_of_its_requester(admin: Cli) -> None:
    member = Cli(None, admin.home / "member", admin.home)
    build = {"node": "w1", "params": {"podUid": "", "context": "sha256:0", "dockerfile": "FROM a"}}
    assert "cannot create resource" in release(member, "default", {})
    assert "must have the form localhost/shop/" in release(member, "shop", {}, build=build)
    assert "ask an administrator to turn" in release(member, "shop", {"port": 80, "host": "web.example.org"})
    admin.ok("create quota small -n shop --hard services=0")
    assert "exceeded quota" in release(member, "shop", {"port": 80})
    assert not admin.ok("get deploy,svc -n shop -o name")
    assert "deployment.apps/web created" in release(member, "shop", {"replicas": 1}, timeoutSeconds=0)


def test_editor_can_import_an_export_with_its_namespace(admin: Cli, tmp_path: Path) -> None:
    member = Cli(None, admin.home / "member", admin.home)
    member.ok("create configmap notes -n shop")
    documents = yaml.safe_load_all(member.ok("export - -n shop"))
    kept = [each for each in documents if each and each["kind"] in ("Namespace", "ConfigMap")]
    assert kept[0]["kind"] == "Namespace"
    (tmp_path / "shop.yaml").write_text(yaml.safe_dump_all(kept))
    member.ok("delete configmap notes -n shop")
    member.ok(f"import {tmp_path}/shop.yaml")
    member.ok("get configmap notes -n shop")


def test_following_a_deployment_shows_its_finished_release(admin: Cli) -> None:
    admin.ok("create namespace finished")
    assert "deployment.apps/web created" in release(admin, "finished", {}, timeoutSeconds=0)
    result = admin("rollout follow deploy/web -n finished")
    assert "deployment.apps/web created" in result.output, result.output
    assert "no release or rewind of deploy/web is running" in admin("rollout cancel deploy/web -n finished").output


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("deploy https://127.0.0.1:1/shop.git --previews x", "--previews needs the role orchestr8:developer"),
        ("clone shop copy", "a clone needs a role such as cluster-admin"),
        ("volume list-backups data", "`volume list-backups` needs the role admin in namespace shop"),
    ],
)
def test_editor_is_told_which_role_a_command_needs(admin: Cli, command: str, text: str) -> None:
    result = Cli(None, admin.home / "member", admin.home)(f"{command} -n shop")
    assert result.exit_code == 5 and text in " ".join(result.output.split()), result.output


def test_role_can_name_a_resource_that_exists_only_in_permissions(admin: Cli) -> None:
    for name in ("auditentries", "auditentries.orchestr8.io"):
        rules = admin.ok(f"create role aud --verb=list --resource={name} --dry-run -o jsonpath={{.rules}}")
        assert '"orchestr8.io"' in rules and '"auditentries"' in rules
    assert "unknown kind" in admin("create role aud --verb=list --resource=auditentries.apps").output


def test_operation_does_not_reveal_the_request(admin: Cli) -> None:
    release(admin, "default", {"secretEnv": {"PASSWORD": "hunter2"}}, timeoutSeconds=0)
    stored = admin.ok("get operations -n default -o json")
    assert '"deployment/web"' in stored and "hunter2" not in stored and "PASSWORD" not in stored
