"""Tests of `orchestr8 cluster` over real ssh on clean Debian 12 hosts. They run in order on the same hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.install import dist, readme
from tests.install.conftest import FILE
from tests.install.looks import allow_plain_text, members, traces
from tests.install.machine import Machine, addresses, machines
from tests.support.cli.screen import screen_rows

pytestmark = pytest.mark.slow

Hosts = dict[str, Machine]

MASTERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2")
CLUSTER_FILE = """\
masters = ["m1", "m2", "m3"]
workers = ["w1", "admin@w2", "m3"]
"""
CLOUD_GREETING = r"echo 'Please login as the user \"debian\" rather than the user \"root\".'; echo"
READ_KEY = "cat /var/lib/orchestr8/master/pki/recovery.key"
PASSWORD = "it's a $ecret \\n"


@pytest.fixture(scope="module")
def hosts(root_of: Callable[[str], Path]) -> Iterator[Hosts]:
    with machines(root_of("bookworm"), addresses(*MASTERS, *WORKERS, "laptop")) as booted:
        booted["laptop"].put(dist.built(), FILE)
        booted["w2"].type("useradd -m admin; cp -r .ssh ~admin/; chown -R admin ~admin")
        yield booted


@pytest.fixture(scope="module")
def bare(hosts: Hosts) -> dict[str, set[str]]:
    return {name: traces(hosts[name]) for name in (*MASTERS, *WORKERS)}


def test_unusable_host_aborts_creation_before_any_change(hosts: Hosts, bare: dict[str, set[str]]) -> None:
    for worker, code, remedy in (("w1:2222", 6, "ssh ssh://w1:2222"), ("admin@w2", 5, "sudo needs no password")):
        refused = hosts["laptop"].run(FILE, "cluster", "create", "--masters=m1", f"--workers={worker}", check=False)
        assert (refused.returncode, remedy in refused.stderr) == (code, True), refused.stderr
    assert traces(hosts["m1"]) == bare["m1"]


@pytest.mark.parametrize(
    ("forced", "error"),
    [
        (f"{CLOUD_GREETING}; exit 142", "specify the host as debian@w1, or add --ssh-user debian"),
        (CLOUD_GREETING, 'w1: Please login as the user "debian"'),
        ("echo Account closed; exit 1", "w1: Account closed"),
        ("echo Account closed", "this login cannot run commands: Account closed"),
    ],
)
def test_error_includes_the_message_of_a_restricted_login(hosts: Hosts, forced: str, error: str) -> None:
    path = "/root/.ssh/authorized_keys"
    keys = hosts["w1"].type(f"cat {path}")
    hosts["w1"].write(path, f'command="{forced}" {keys}\n')
    refused = hosts["laptop"].run(FILE, "cluster", "create", "--masters=w1", check=False)
    hosts["w1"].write(path, f"{keys}\n")
    assert refused.returncode != 0 and error in refused.stderr, refused.stderr


def test_one_command_creates_a_cluster_that_the_laptop_can_use(hosts: Hosts) -> None:
    ((name, line),) = readme.counted("cluster by ssh")
    with allow_plain_text(hosts["m1"]):
        rows = screen_rows(hosts[name].type_at_terminal(f"cd; stty rows 24 cols 80; {line}", []))
    print(*rows, sep="\n")  # run with -s to look at the screen
    assert rows[-1].strip() == hosts["m3"].type(READ_KEY)
    assert "the cluster has masters m1, m2, m3 and nodes w1, w2" in rows[-8:]
    assert len([row for row in rows if row.startswith((*MASTERS, *WORKERS))]) == 10, "one row for each step"
    warnings = [row.split(": ", 2)[-1] for row in rows if row.startswith("warning: ")]
    assert len(set(warnings)) == len(warnings)
    status = screen_rows(hosts["m2"].type_at_terminal("stty rows 24 cols 80; orchestr8 status", []))
    print(*status, sep="\n")
    assert status[-1] == f"In the dashboard: https://{hosts['m2'].address}:6443/ui/#/problems"
    assert members(hosts["m2"]) == ("m1 m2 m3", "w1 w2")
    assert hosts[name].type("./orchestr8 get nodes -o name").split() == ["node/w1", "node/w2"]
    assert "No tokens found" in hosts[name].type("./orchestr8 token list 2>&1")
    assert hosts[name].type("command -v orchestr8 || true") == "", "nothing is installed on the laptop"


def test_create_from_a_cluster_file_is_incremental_and_idempotent(hosts: Hosts) -> None:
    laptop = hosts["laptop"]
    laptop.write("/root/cluster.toml", CLUSTER_FILE)
    hosts["w2"].write("/etc/sudoers.d/admin", "admin ALL=(ALL) NOPASSWD: ALL\n", mode="440")
    hosts["w2"].type("systemctl stop orchestr8-worker")
    masters = [hosts[name].main_pid("orchestr8-master") for name in MASTERS]
    output = laptop.type("./orchestr8 cluster create")
    assert "w2: start its worker" in output and "m3: node m3 is ready" in output and "install orchestr8" not in output
    laptop.wait_for("all members are ready", lambda: members(hosts["m1"]) == ("m1 m2 m3", "m3 w1 w2"))
    roles = [row.split()[2] for row in laptop.type("./orchestr8 kubectl get nodes --no-headers").splitlines()]
    assert roles == ["control-plane,worker", "worker", "worker"]
    assert laptop.type("./orchestr8 cluster create --dry-run") == "nothing to do"
    assert [hosts[name].main_pid("orchestr8-master") for name in MASTERS] == masters


def test_destroy_asks_first_and_leaves_nothing(hosts: Hosts, bare: dict[str, set[str]]) -> None:
    master = hosts["m1"]
    declined = master.run("orchestr8", "cluster", "destroy", input="n\n", check=False)
    assert declined.returncode == 130
    assert all(f"{name} (" in declined.stdout for name in (*MASTERS, *WORKERS))
    assert members(master) == ("m1 m2 m3", "m3 w1 w2")
    master.run("orchestr8", "cluster", "destroy", input="y\n")
    assert {name: traces(hosts[name]) for name in bare} == bare


def test_sudo_passwords_are_asked_for_and_a_failed_creation_resumes(hosts: Hosts) -> None:
    laptop, first = hosts["laptop"], hosts["m1"]
    laptop.type("rm -rf cluster.toml .kube")
    for host in (first, hosts["w1"]):
        host.type("useradd -m -G sudo jo; cp -r .ssh ~jo/; chown -R jo ~jo")
        host.run("chpasswd", input=f"jo:{PASSWORD}\n")
    fault = "/etc/systemd/system/orchestr8-master.service.d/fault.conf"
    first.write(fault, "[Service]\nExecStartPre=/bin/false\nRestartSec=1\n")
    create = f"{FILE} cluster create --masters m1 --workers w1 --ssh-user jo"
    answers = [("sudo password for jo@m1: ", PASSWORD), ("for jo@w1 (Enter for the previous one): ", "")]
    shown = laptop.type_at_terminal(f"! {create}", [("sudo password for jo@m1: ", "wrong"), *answers])
    assert "sudo did not accept the password" in shown and "orchestr8-master.service failed to start" in shown
    assert first.type(READ_KEY) in shown, "a failure must not hide the recovery key"
    first.type(f"rm {fault}; systemctl daemon-reload")
    shown += laptop.type_at_terminal(create, answers)
    assert "m1: resume creating the cluster" in shown
    assert laptop.type("./orchestr8 get nodes -o name") == "node/w1"
    journal = first.type("journalctl --no-pager --all")
    assert "COMMAND=" in journal and "$ecret" not in journal + shown
    first.type("test ! -e ~jo/.kube")
