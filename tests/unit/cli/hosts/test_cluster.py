"""Tests of what `orchestr8 cluster create` asks and refuses before it changes a host. tests/install uses real SSH."""

from __future__ import annotations

import subprocess

import pytest
from click.testing import CliRunner

from orchestr8.cli.hosts.remote import ssh
from orchestr8.cli.hosts.remote.command import cluster
from orchestr8.cli.hosts.remote.observed import HOST_SCRIPT
from orchestr8.cli.output.failures import Failure
from orchestr8.release.manifest import own_architecture
from tests.fakes.releases import small_release

NOBLE = 'PRETTY_NAME="Ubuntu 24.04 LTS"\nID=ubuntu\nVERSION_ID="24.04"'
JAMMY = 'PRETTY_NAME="Ubuntu 22.04 LTS"\nID=ubuntu\nVERSION_ID="22.04"'
QUESTION = "Open these ports to all addresses? [y/N]"
INSTALLED = {"m1 install --role=master", "w1 install --role=worker"}
OPENED = "w1 network open-ports --role=worker"


@pytest.fixture
def create(monkeypatch, tmp_path):
    """Return a function that runs the command up to `master init`, and returns its result and what it ran on hosts."""

    def run_command(*options, typed=None, systems=(NOBLE, NOBLE)):
        ran = set()

        def inspect(_self, login, script):
            (release := tmp_path / login.host).write_text(systems[login.host == "w1"])
            (line,) = (each for each in script.splitlines() if "os-release" in each)
            printed = subprocess.check_output(["sh", "-c", line.replace("/etc/os-release", str(release))], text=True)
            firewall = "firewall=firewalld" if login.host == "w1" else ""
            assert script == HOST_SCRIPT
            return f"host_name={login.host}\narchitecture={own_architecture()}\nsystemd=yes\n{printed}{firewall}"

        def run(_self, login, _script, *words, **_options):
            if words[0] == "master":
                raise Failure("the test ends here")
            ran.add(" ".join([login.host, *words]))

        monkeypatch.setattr(ssh.Ssh, "capture", inspect)
        monkeypatch.setattr(ssh.Ssh, "run", run)
        monkeypatch.setattr(ssh, "can_prompt", lambda: typed is not None)
        program = small_release(tmp_path / "orchestr8", "2.0")
        words = ["create", "--masters=m1", "--workers=w1", f"--program={program}", *options]
        return CliRunner().invoke(cluster, words, input=typed), ran

    return run_command


@pytest.mark.parametrize(
    ("options", "typed", "asks", "opens"),
    [
        ((), "y\n", True, True),
        ((), "\n", True, False),
        ((), None, False, False),
        (("--open-ports",), None, False, True),
        (("--open-ports",), "n\n", False, True),
        (("--no-open-ports",), "y\n", False, False),
    ],
)
def test_ports_are_opened_only_with_consent(create, options, typed, asks, opens):
    result, ran = create(*options, typed=typed)
    assert "the test ends here" in result.stderr
    assert ran == INSTALLED | ({OPENED} if opens else set())
    assert (QUESTION in result.stderr, "a firewall: w1 (firewalld)." in result.stderr) == (asks, asks)


def test_dry_run_neither_asks_nor_opens(create):
    result, ran = create("--dry-run", "--open-ports", typed="y\n")
    assert (result.exit_code, QUESTION in result.stderr, ran) == (0, False, set())


def test_old_system_is_refused_as_a_worker_before_any_host_changes(create):
    result, ran = create("--open-ports", systems=(NOBLE, JAMMY))
    assert (result.exit_code, ran) == (4, set())
    assert "w1: Ubuntu 22.04 LTS is too old for a worker" in result.stderr
    assert create(systems=(JAMMY, NOBLE))[1] == INSTALLED
