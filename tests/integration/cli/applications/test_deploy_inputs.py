"""Tests of the files and advice of `deploy` and the commands for Secrets, against a real master without nodes."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.cli.fixtures import Cli
from tests.support.cli.known_images import record_images


@pytest.fixture(scope="module")
def cli() -> Iterator[Cli]:
    with lone_master() as master:
        cli = Cli(None, master.directory / "admin", master.directory)
        until("the API has its Service", lambda: cli("get service kubernetes").exit_code, holds=lambda code: code == 0)
        cli.ok("create secret generic app --from-literal KEPT=1 --from-literal OLD=1")
        record_images(cli, *(f"{each}:latest" for each in ("idle", "notes", "removed", "web")))
        yield cli


@pytest.mark.parametrize(
    ("text", "value", "exit_code"),
    [
        ('A="Corner shop"\n', "Corner shop", 0),
        ("export A=example\n", "example", 1),
        ('\ufeffA="first line\r\nsecond line"\r\n', "first line\nsecond line", 1),
    ],
)
def test_dotenv_file_is_read_as_in_compose_and_the_literal_reader_says_so(
    cli: Cli, tmp_path: Path, text: str, value: str, exit_code: int
) -> None:
    (file := tmp_path / ".env").write_bytes(text.encode())
    literal = cli(f"create secret generic other --from-env-file {file} --dry-run")
    assert literal.exit_code == exit_code and "the --env-file option of `deploy`" in literal.output
    cli.ok(f"set secret app OLD- --env-file {file}")
    data = json.loads(cli.ok("get secret app -o json"))["data"]
    assert {key: base64.b64decode(each).decode() for key, each in data.items()} == {"KEPT": "1", "A": value}
    preview = cli.ok(f"deploy --image web --env-file {file} --dry-run -o yaml")
    assert "web-env-" in preview and data["A"] not in preview


def test_advice_for_a_missing_secret_works_in_a_new_namespace(cli: Cli) -> None:
    deploy = "deploy --image web --env-from db -n staging --dry-run"
    commands = re.findall(r"orchestr8 (create [^&\n]*)", cli(deploy).output)
    assert len(commands) == 2
    for command in (*commands, deploy):
        cli.ok(command.strip())


def test_compose_files_and_profiles_are_chosen_and_an_override_is_announced(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {web: {image: web}, mail: {image: mail, profiles: [full]}}")
    (tmp_path / "compose.override.yaml").write_text("services: {debug: {image: debug}}")
    (tmp_path / "prod.yaml").write_text("services: {cache: {image: cache}}")

    def deployed(options: str) -> tuple[list[str], bool]:
        output = cli(f"deploy {options} --name shop --dry-run -o name").output
        return sorted(set(re.findall(r"deployment\.apps/(\w+)", output))), "compose.override.yaml" in output

    assert deployed(str(tmp_path)) == (["debug", "web"], True)
    assert deployed(f"{tmp_path} -f compose.yaml -f prod.yaml") == (["cache", "web"], False)
    assert deployed(f"-f {tmp_path}/compose.yaml --profile full") == (["mail", "web"], False)


def variables_of(cli: Cli, name: str) -> dict[str, str]:
    sources = cli.ok(f"get deploy/{name} -o jsonpath={{..secretRef.name}}").split()
    data = (json.loads(cli.ok(f"get secret {each} -o json"))["data"] for each in sources)
    return {key: base64.b64decode(text).decode() for each in data for key, text in each.items()}


def test_env_file_that_is_not_read_again_or_is_overridden_is_reported(cli: Cli, tmp_path: Path) -> None:
    def deploy(options: str = "") -> str:
        return " ".join(cli(f"deploy --image notes --timeout 0s {options}").stderr.split())

    (file := tmp_path / ".env").write_text("TOKEN=file\n")
    cli.ok("create secret generic shared --from-literal TOKEN=shared --from-literal OTHER=1")
    assert "TOKEN in secret shared has no effect, because the env file" in deploy(
        f"--env-file {file} --env-from shared"
    )
    assert variables_of(cli, "notes")["TOKEN"] == "file"
    advice = " ".join(cli("set secret shared TOKEN=new").stderr.split())
    assert "deployment/notes does not use the new TOKEN" in advice and "rollout restart" not in advice
    assert "rollout restart" in cli("set secret shared OTHER=2").stderr
    assert f"To update them: --env-file {file}" in deploy()
    assert "env file" not in deploy("--env-file /dev/null") + deploy()
    assert variables_of(cli, "notes")["TOKEN"] == "new"


@pytest.mark.parametrize(
    ("what", "code", "text"),
    [
        ("deploy/idle", 3, "no release or rewind of deploy/idle is running"),
        ("svc/db", 1, "svc/db has no releases or rewinds"),
    ],
)
def test_cancel_explains_a_workload_without_a_release(cli: Cli, what: str, code: int, text: str) -> None:
    cli("create deployment idle --image idle")
    result = cli(f"rollout cancel {what}")
    assert result.exit_code == code and text in result.output, result.output


def test_documented_removal_includes_workers_and_cron_jobs(cli: Cli) -> None:
    manual = (Path(__file__).parents[4] / "docs/guide/run-applications.md").read_text()
    cli("deploy --image removed --timeout 0s")
    cli.ok("create deployment removed-worker --from deploy/removed")
    cli.ok("create cronjob removed-mail --from deploy/removed --schedule @yearly")
    for command in re.findall(r"orchestr8 (delete app )shop", manual):
        cli.ok(f"{command}removed")
    assert "removed" not in cli.ok("get deploy,cronjob -o name")
