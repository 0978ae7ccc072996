"""Tests of what `database` and `deploy --database` write or refuse, against a real master without nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
import yaml

from tests.cluster.api import until
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.cli.fixtures import Cli

TIMED_OUT = 7  # no pod can start, so a command that gets as far as waiting exits with this code
KINDS = "deploy,svc,pvc,secrets,networkpolicies"


@pytest.fixture(scope="module")
def admin() -> Iterator[Cli]:
    with lone_master() as master:
        master.api("member")
        cli = Cli(None, master.directory / "admin", master.directory)
        until("the API has its Service", lambda: cli("get service kubernetes").exit_code, holds=lambda code: code == 0)
        for arguments in ("postgres db --version 17", "valkey cache", "mariadb other"):
            fails(cli, f"database create {arguments} --timeout 0s", TIMED_OUT)
        cli.ok("create secret generic taken --from-literal a=b")
        yield cli


def fails(cli: Cli, line: str, code: int, text: str = "") -> None:
    result = cli(line)
    assert result.exit_code == code and text in " ".join(result.output.split()), result.output


def state(cli: Cli) -> list[object]:
    items = json.loads(cli.ok(f"get {KINDS} -o json"))["items"]
    return [(each["metadata"]["uid"], each.get("spec"), each.get("data")) for each in items]


def test_list_as_json(admin: Cli) -> None:
    listed = {each["name"]: each for each in json.loads(admin.ok("database list -o json"))["items"]}
    assert (listed["db"]["namespace"], listed["db"]["claim"]) == ("default", "db-postgres17")
    assert "db-postgres17" in admin.ok("database list")
    assert json.loads(admin.ok("database list -n kube-system -o json")) == {"items": []}


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("database create postgres db --timeout 0s", TIMED_OUT, "secret/db unchanged"),
        ("database create postgres db --version 18", 4, "orchestr8 database upgrade db -n default --to 18"),
        ("database create postgres db --replicated", 4, "orchestr8 volume protect db-postgres17"),
        ("database create valkey cache --version 8.1", 4, "orchestr8 set image deploy/cache"),
        ("database create valkey db", 4, "does not belong to a Valkey database"),
        ("database create postgres taken", 4, "Secret taken already exists"),
        ("database create postgres New", 2, "NAME: "),
        ("database create postgres new --size 10", 2, "--size: "),
        ("database create postgres new --version 17.2", 2, "--version: "),
        ("database create postgres new --image example.org:5000/postgres", 2, "the image's major version"),
        ("database upgrade cache --to 18", 1, "only PostgreSQL"),
        ("database upgrade db --to 18", 1, "the database is not ready"),
        ("database upgrade missing --to 18", 3, "there is no database missing"),
        ("database delete db", 1, "add --yes"),
        ("database delete db,a --yes", 2, "is not the name of a database"),
        ("database delete taken --yes", 3, "there is no database taken"),
        ("deploy --image web:1 --database missing", 3, "there is no database missing"),
        ("deploy --image web:1 --database db --database other", 2, "would both set DATABASE_URL"),
        ("deploy --image web:1 --database db -e DATABASE_URL=x", 2, "also set directly"),
        ("deploy --image web:1 --name db", 4, "does not belong to this application"),
    ],
)
def test_repeated_or_mistaken_command_changes_nothing(admin: Cli, line: str, code: int, text: str) -> None:
    before = state(admin)
    fails(admin, line, code, text)
    assert state(admin) == before


def test_deploy_refers_to_the_secrets_of_databases(admin: Cli) -> None:
    printed = admin.ok("deploy --image web:1 --database db --database cache --database OLD=other --dry-run -o yaml")
    (deployment,) = (each for each in yaml.safe_load_all(printed) if each["kind"] == "Deployment")
    assert deployment["spec"]["template"]["spec"]["containers"][0]["env"] == [
        {"name": variable, "valueFrom": {"secretKeyRef": {"name": name, "key": "DATABASE_URL"}}}
        for variable, name in (("DATABASE_URL", "db"), ("REDIS_URL", "cache"), ("OLD", "other"))
    ]


def test_replicated_database_has_the_official_image_and_hourly_backups(admin: Cli) -> None:
    printed = admin.ok("database create postgres new --replicated --dry-run=server -o yaml")
    objects = {each["kind"]: each for each in yaml.safe_load_all(printed)}
    claim, pod = objects["PersistentVolumeClaim"], objects["Deployment"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["image"] == "docker.io/library/postgres:18-trixie"
    assert claim["spec"]["storageClassName"] == "replicated"
    assert claim["metadata"]["annotations"]["orchestr8.io/backup-schedule"].endswith(" * * * *")
    assert objects["NetworkPolicy"]["spec"]["ingress"] == [{"from": [{"podSelector": {}}], "ports": [{"port": 5432}]}]


def test_claim_of_a_deleted_deployment_is_not_replaced_by_an_empty_one(admin: Cli) -> None:
    fails(admin, "database create postgres left -n left --version 16 --timeout 0s", TIMED_OUT)
    admin.ok("delete deploy/left -n left")
    fails(admin, "database create postgres left -n left", 4, "the claim left-postgres16 has the data")
    fails(
        admin, "database create postgres left -n left --version 16 --timeout 0s", TIMED_OUT, "left-postgres16 unchanged"
    )
    admin.ok("database delete left -n left --yes")
    assert json.loads(admin.ok(f"get {KINDS} -n left -o json"))["items"] == []
