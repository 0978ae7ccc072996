"""Tests of the units under real systemd: readiness, reload, restart, watchdog, and pods that outlive the worker.

The tests run in order on one machine, from installation to removal.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.install.conftest import ADDRESS, FILE
from tests.install.looks import FIND_FOREIGN_FILES, haproxy_service
from tests.install.machine import Machine

UNITS = Path(__file__).resolve().parents[2] / "systemd"
OWN_MOUNTS = (  # settings that give a unit a mount namespace of its own, systemd.exec(5)
    *("ProtectSystem", "ProtectHome", "PrivateTmp", "PrivateDevices", "PrivateMounts", "ProtectKernelTunables"),
    *("ProtectKernelModules", "ProtectKernelLogs", "ProtectControlGroups", "ProtectProc", "ProcSubset", "PrivateIPC"),
    *("ReadOnlyPaths", "ReadWritePaths", "InaccessiblePaths", "TemporaryFileSystem", "BindPaths", "RootDirectory"),
    *("MountFlags", "DynamicUser"),
)
NAMES = "169.254.1.1:53"
CONFIG_MAP = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"kept"},"data":{"a":"b"}}'


@pytest.fixture(scope="module")
def installed(machine: Machine) -> Machine:
    machine.run(FILE, "install")
    return machine


@pytest.fixture(scope="module")
def master(installed: Machine) -> Machine:
    """A master set up as the first release required. The systemctl step is now redundant but must still work."""
    installed.run("orchestr8", "master", "init", "--name", "m1", "--address", ADDRESS)
    installed.run("systemctl", "enable", "--now", "orchestr8-master")
    return installed


@pytest.fixture(scope="module")
def worker(master: Machine) -> Machine:
    token = master.text("orchestr8", "token", "create", "--quiet")
    master.run("orchestr8", "join", f"{ADDRESS}:7443", token, "--name", "w1")
    master.run("systemctl", "enable", "--now", "podman.socket", "orchestr8-worker")
    return master


def test_unit_exposure_scores_match_the_documentation(tmp_path: Path) -> None:
    page = (UNITS.parent / "docs" / "reference" / "ports-and-files.md").read_text()
    row = re.search(r"^\| exposure .*\| ([\d.]+), or ([\d.]+) .* Landlock \| ([\d.]+) \|$", page, re.MULTILINE)
    assert row is not None
    master = UNITS / "orchestr8-master.service"
    without_drop_in = shutil.copy(master, tmp_path)
    for unit, documented in zip(
        (without_drop_in, master, UNITS / "orchestr8-worker.service"), row.groups(), strict=True
    ):
        command = ["systemd-analyze", "security", "--offline=true", str(unit)]
        last = subprocess.run(command, check=False, capture_output=True, text=True).stdout.strip().splitlines()[-1]
        exposure = float(last.split(": ")[1].split()[0])
        assert exposure == pytest.approx(float(documented), abs=0.15), "versions of systemd differ by a tenth"


def test_worker_unit_has_no_private_mount_namespace() -> None:
    """A private mount namespace for the worker would hide in-memory volumes from the pod's containers."""
    lines = (UNITS / "orchestr8-worker.service").read_text().splitlines()
    assert {line.partition("=")[0] for line in lines} & set(OWN_MOUNTS) == set()


def test_install_changes_nothing_when_required_packages_are_unavailable(machine: Machine) -> None:
    machine.type("cp /var/lib/dpkg/status .; sed -i '/^Package: nftables$/,/^$/d' /var/lib/dpkg/status")
    machine.type("mv /usr/sbin/nft .")
    refused = machine.run(FILE, "install", "--role=worker", check=False)
    machine.type("mv nft /usr/sbin/; mv status /var/lib/dpkg/")
    assert refused.returncode == 11
    assert "could not install the packages" in refused.stderr and "apt install nftables" in refused.stderr
    assert machine.type("command -v orchestr8; ls /etc/systemd/system | grep orchestr8 || true") == ""


def test_install_creates_valid_disabled_units(installed: Machine) -> None:
    for role in ("master", "worker"):
        shown = installed.shown(f"orchestr8-{role}", "LoadState", "UnitFileState", "ActiveState")
        assert shown == {"LoadState": "loaded", "UnitFileState": "disabled", "ActiveState": "inactive"}
        started = installed.text("systemctl", "show", "-P", "ExecStart", f"orchestr8-{role}")
        assert f"argv[]=/usr/local/bin/orchestr8 {role} ;" in started
    checked = installed.run("systemd-analyze", "verify", "orchestr8-master.service", "orchestr8-worker.service")
    assert checked.stderr == ""
    assert installed.text("id", "-un", "orchestr8") == "orchestr8"
    installed.type("cd /usr/local/share; ls man/man1/orchestr8.1 bash-completion/completions/orchestr8")
    again = installed.text("orchestr8", "install")
    assert "installed" not in again and ".service" not in again


def test_containers_stop_after_the_worker_at_shutdown(installed: Machine) -> None:
    """The query runs inside the scope that it asks about, so the scope is sure to exist."""
    before = installed.type("systemd-run --scope --unit=libpod-0abc systemctl show -P Before libpod-0abc.scope")
    assert "orchestr8-worker.service" in before.split()


def test_uninitialised_master_suggests_master_init(installed: Machine) -> None:
    assert installed.run("systemctl", "start", "orchestr8-master", check=False).returncode != 0
    installed.run("systemctl", "stop", "orchestr8-master")
    _wait_for_master_log(installed, "run `orchestr8 master init`")
    assert "Traceback" not in installed.full_log("orchestr8-master")


def test_systemctl_start_returns_once_the_master_is_serving(master: Machine) -> None:
    shown = master.shown("orchestr8-master", "ActiveState", "SubState", "StatusText", "User")
    assert (shown["ActiveState"], shown["SubState"], shown["User"]) == ("active", "running", "orchestr8")
    assert shown["StatusText"].startswith("leading, term ")
    assert '"quorum":true' in master.text("orchestr8", "status", "-o", "json").replace(" ", "")


def test_master_runs_unprivileged_and_owns_its_state(master: Machine) -> None:
    status = master.text("cat", f"/proc/{master.main_pid('orchestr8-master')}/status")
    fields = dict(line.split(":\t", 1) for line in status.splitlines() if ":\t" in line)
    assert (fields["CapBnd"], fields["NoNewPrivs"], fields["Seccomp"]) == ("0000000000000000", "1", "2")
    assert master.type(FIND_FOREIGN_FILES) == ""
    assert master.text("stat", "-c", "%a %U", "/var/lib/orchestr8/master", "/etc/orchestr8/master.toml").split() == [
        *("700", "orchestr8"),
        *("644", "root"),
    ]


def test_master_starts_despite_root_owned_state_files(master: Machine) -> None:
    master.run("systemctl", "stop", "orchestr8-master")
    master.run("chown", "-R", "root:root", "/var/lib/orchestr8/master/raft")
    master.run("systemctl", "start", "orchestr8-master")
    assert master.type(FIND_FOREIGN_FILES) == ""


def test_killed_master_restarts_with_its_state(master: Machine) -> None:
    master.run("orchestr8", "apply", "-f", "-", input=CONFIG_MAP)
    before = master.main_pid("orchestr8-master")
    master.signal("-9", before)
    master.wait_for("the master has restarted", lambda: _has_restarted(master, "orchestr8-master", before))
    assert master.shown("orchestr8-master", "NRestarts")["NRestarts"] != "0"
    assert '"a":"b"' in master.text("orchestr8", "get", "configmap", "kept", "-o", "json").replace(" ", "")


def test_a_reload_reads_the_log_level_and_keeps_the_process(master: Machine) -> None:
    before = master.main_pid("orchestr8-master")
    master.write("/etc/orchestr8/master.d/log.toml", '[log]\nlevel = "debug"\n')
    master.run("systemctl", "reload", "orchestr8-master")
    _wait_for_master_log(master, "settings reloaded")
    master.write("/etc/orchestr8/master.d/log.toml", '[log]\nlevle = "info"\n')
    master.run("systemctl", "reload", "orchestr8-master")
    _wait_for_master_log(master, "did you mean level?")
    master.run("rm", "/etc/orchestr8/master.d/log.toml")
    master.wait_for(
        "the reload is complete", lambda: master.shown("orchestr8-master", "ActiveState")["ActiveState"] == "active"
    )
    assert master.main_pid("orchestr8-master") == before


def test_watchdog_restarts_a_hung_master(master: Machine) -> None:
    drop_ins = "/etc/systemd/system/orchestr8-master.service.d"
    master.write(f"{drop_ins}/test.conf", "[Service]\nWatchdogSec=8\n")
    master.run("systemctl", "daemon-reload")
    master.run("systemctl", "restart", "orchestr8-master")
    before = master.main_pid("orchestr8-master")
    master.signal("-STOP", before)
    master.wait_for("the watchdog restarts it", lambda: _has_restarted(master, "orchestr8-master", before))
    # Restore the normal timeout, or the watchdog could kill a master that is merely slow in a later test.
    master.type(f"rm -r {drop_ins} && systemctl daemon-reload && systemctl restart orchestr8-master")
    assert "Watchdog timeout" in master.full_log("orchestr8-master")


def test_the_worker_is_ready_and_its_node_registers(worker: Machine) -> None:
    assert worker.shown("orchestr8-worker", "ActiveState")["ActiveState"] == "active", worker.journal()
    worker.wait_for(
        "node w1 is ready", lambda: " Ready " in worker.run("orchestr8", "get", "nodes", check=False).stdout
    )
    assert '"level": "error"' not in worker.journal(["orchestr8-worker"])
    pid = worker.main_pid("orchestr8-worker")
    assert worker.text("readlink", f"/proc/{pid}/ns/mnt") == worker.text("readlink", "/proc/1/ns/mnt")


def test_restarted_worker_gets_haproxy_without_its_service(worker: Machine) -> None:
    """An upgrade writes the new units and restarts the worker, on a node that may never have had the package."""
    worker.run("dpkg", "--purge", "haproxy")
    worker.run("systemctl", "restart", "orchestr8-worker")
    worker.wait_for(
        "HAProxy is installed",
        lambda: "Deactivated successfully" in worker.full_log("orchestr8-install-haproxy"),
    )
    worker.wait_for("the node declares it", lambda: "HAProxy" in worker.text("orchestr8", "get", "nodes", "-o", "json"))
    assert haproxy_service(worker) == ("disabled", "inactive")


def test_restarted_master_gets_git(worker: Machine) -> None:
    """An upgrade writes the new units and restarts the master, on a host that may never have had the package."""
    worker.run("dpkg", "--purge", "git")
    worker.run("systemctl", "restart", "orchestr8-master")
    worker.wait_for("git is installed", lambda: "Deactivated successfully" in worker.full_log("orchestr8-install-git"))
    worker.run("git", "version")


def test_master_and_worker_have_cpu_priority_over_pods(worker: Machine) -> None:
    """The units must start even though this container may not set a negative ``Nice`` value."""
    for unit in ("orchestr8-master", "orchestr8-worker"):
        shown = worker.shown(unit, "CPUWeight", "Nice", "ActiveState")
        assert shown == {"CPUWeight": "1000", "Nice": "-5", "ActiveState": "active"}


def test_processes_in_the_worker_cgroup_survive_its_restart(worker: Machine) -> None:
    """The process stands in for conmon, which stays in the worker's cgroup when Podman uses the cgroupfs manager."""
    script = (
        "group=$(systemctl show -P ControlGroup orchestr8-worker); sleep 100000 >/dev/null 2>&1 & "
        "for root in /sys/fs/cgroup/systemd /sys/fs/cgroup; do"
        " echo $! > $root/$group/cgroup.procs && break; done; echo $!"
    )
    keeper = worker.text("sh", "-c", script)
    before = worker.main_pid("orchestr8-worker")
    worker.run("systemctl", "restart", "orchestr8-worker")
    after = worker.main_pid("orchestr8-worker")
    worker.signal("-9", after)
    worker.wait_for("the worker has restarted", lambda: _has_restarted(worker, "orchestr8-worker", after))
    assert after != before
    worker.signal("-0", keeper)
    worker.signal("-TERM", keeper)


def test_dns_sockets_survive_a_worker_restart(worker: Machine) -> None:
    """DNS queries that pods send during the restart are queued in these sockets."""

    def sockets() -> list[str]:
        output = worker.text(
            "ss", "--no-header", "--listening", "--udp", "--tcp", "--extended", "--numeric", "src", NAMES
        )
        return sorted(re.findall(r"ino:\d+", output))

    before, pid = sockets(), worker.main_pid("orchestr8-worker")
    assert len(before) == 2
    worker.signal("-9", pid)
    worker.wait_for("the worker has restarted", lambda: _has_restarted(worker, "orchestr8-worker", pid))
    assert sockets() == before


def test_units_stop_cleanly(worker: Machine) -> None:
    for unit in ("orchestr8-worker", "orchestr8-master"):
        worker.run("systemctl", "stop", unit)
        assert worker.shown(unit, "Result", "ExecMainStatus") == {"Result": "success", "ExecMainStatus": "0"}
        worker.run("systemctl", "start", unit)


def test_uninstall_removes_the_units_and_lists_the_kept_data(worker: Machine) -> None:
    output = worker.text("orchestr8", "uninstall")
    assert "not removed: /var/lib/orchestr8, /etc/orchestr8" in output
    for unit in ("orchestr8-master", "orchestr8-worker"):
        assert worker.shown(unit, "LoadState", "ActiveState") == {"LoadState": "not-found", "ActiveState": "inactive"}
    worker.run("test", "-d", "/var/lib/orchestr8/master")


def test_data_survives_a_reinstall(worker: Machine) -> None:
    worker.run("orchestr8", "install", "--role=master")
    worker.run("systemctl", "enable", "--now", "orchestr8-master")
    assert '"a":"b"' in worker.text("orchestr8", "get", "configmap", "kept", "-o", "json").replace(" ", "")


def test_purge_removes_data_units_and_user(worker: Machine) -> None:
    worker.run("orchestr8", "uninstall", "--purge", "--yes")
    for directory in ("/var/lib/orchestr8", "/etc/orchestr8", "/run/orchestr8"):
        worker.run("test", "!", "-e", directory)
    assert worker.run("id", "orchestr8", check=False).returncode == 1
    assert worker.text("find", "/etc/systemd/system", "-name", "orchestr8-*.service") == ""


def test_first_master_runs_without_a_quorum_and_lets_members_join(machine: Machine) -> None:
    output = machine.text("orchestr8", "master", "init", "--name=m1", "--member=m2=10.9.0.2:7443")
    assert "the cluster will have a quorum once these start: m2" in output
    # root writes the token, and the master's user must be able to read it
    line = machine.text("orchestr8", "token", "for-member", "m2")
    assert line.startswith(f"orchestr8 join {ADDRESS}:7443 ")
    joined = machine.type(f"{line} --data-dir /var/lib/m2 --config-dir /etc/m2")
    assert "start it:" in joined, "a join with custom directories must not start the unit"
    machine.run("systemctl", "stop", "orchestr8-master")


def test_unit_can_distinguish_a_stop_from_a_host_shutdown(machine: Machine) -> None:
    """The worker uses this check to decide whether to stop its pods (worker/lifecycle.py).

    This test powers the machine off.
    """
    on_stop = "systemctl is-system-running >/var/system-state; grep -q stopping /var/system-state && sleep 60"
    unit = f"[Service]\nType=exec\nExecStart=/bin/sleep infinity\nExecStop=-/bin/sh -c '{on_stop}'\nTimeoutStopSec=90\n"
    machine.write("/etc/systemd/system/observer.service", unit)
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "start", "observer")
    machine.run("systemctl", "stop", "observer")
    assert machine.text("cat", "/var/system-state") in ("running", "degraded")
    machine.run("systemctl", "start", "observer")
    machine.run("systemctl", "poweroff", "--no-block", check=False)
    machine.wait_for(
        "the unit sees the shutdown",
        lambda: machine.run("cat", "/var/system-state", check=False).stdout.strip() == "stopping",
    )


def _wait_for_master_log(machine: Machine, text: str) -> None:
    machine.wait_for(f"the master logs {text!r}", lambda: text in machine.full_log("orchestr8-master"))


def _has_restarted(machine: Machine, unit: str, before: str) -> bool:
    shown = machine.shown(unit, "MainPID", "ActiveState")
    return shown["MainPID"] not in ("0", before) and shown["ActiveState"] == "active"
