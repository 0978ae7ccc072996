"""Tests of the lab itself, covering the properties that other tests rely on."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import CommandFailed, Lab, LabFailed, record, registry, traces

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def lab(session_lab_of: MakeLab) -> Iterator[Lab]:
    with session_lab_of("m1", "w1", "w2", registry=True) as lab:
        yield lab


def reaches(lab: Lab, source: str, target: str) -> bool:
    ping = ["busybox", "ping", "-c", "1", "-W", "1", lab[target].ip]
    return lab[source].run(ping, check=False).returncode == 0


def wait_reachable(lab: Lab, source: str, target: str) -> None:
    """Ping until a reply arrives. A single ping is lost if the ARP lookup of an earlier one is just failing."""
    until(f"{source} reaches {target}", lambda: reaches(lab, source, target), holds=bool)


def test_a_host_has_its_own_name_address_processes_and_control_groups(lab: Lab) -> None:
    script = "hostname; ip -o -4 addr show eth0; cat /proc/1/comm /proc/self/cgroup; ls /run/netns"
    lines = lab["w1"].run(["sh", "-c", script]).stdout.splitlines()
    assert lines[0] == "w1"
    assert f" {lab['w1'].ip}/24 " in lines[1]
    assert lines[2] == "catatonit"
    assert all(line.endswith((":/", ":/init")) for line in lines[3:])


def test_host_files_are_private_and_survive_a_power_cut_except_run(lab: Lab) -> None:
    script = "echo kept >/etc/mine; echo kept >/var/lib/mine; echo lost >/run/mine; cat /proc/sys/kernel/random/boot_id"
    boot_id = lab["w1"].run(["sh", "-c", script]).stdout
    lab["w1"].power_off()
    lab["w1"].boot()
    files = ["/etc/mine", "/var/lib/mine", "/run/mine"]
    assert lab["w1"].run(["ls", *files], check=False).stdout.split() == ["/etc/mine", "/var/lib/mine"]
    assert lab["w1"].run(["cat", "/proc/sys/kernel/random/boot_id"]).stdout != boot_id
    assert lab["w2"].run(["ls", *files], check=False).stdout == ""
    assert not any(Path(file).exists() for file in files)


def test_hosts_do_not_see_the_machines_orchestr8_files(lab: Lab) -> None:
    """Create /etc/orchestr8 in a mount namespace that only this test's processes see."""
    own = lab.directory / "own"
    for layer in ("upper", "work"):
        (own / layer).mkdir(parents=True)
    layers = f"lowerdir=/etc,upperdir={own}/upper,workdir={own}/work"
    program = (
        "from tests.cluster.lab import Lab\nwith Lab(hosts=['a']) as lab: print(lab['a'].run(['ls', '/etc']).stdout)"
    )
    script = f'mount -t overlay -o {layers} overlay /etc; mkdir /etc/orchestr8; touch /etc/seen; exec "$@"'
    apart = ["unshare", "--mount", "--propagation=private", "sh", "-ec", script, "apart"]
    done = subprocess.run([*apart, sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True)
    assert "seen" in done.stdout.split()
    assert "orchestr8" not in done.stdout.split()


def test_a_power_cut_ends_every_process_of_that_host_and_no_other(lab: Lab) -> None:
    there, elsewhere = lab["w1"].popen(["sleep", "1000"]), lab["w2"].popen(["sleep", "1000"])
    lab["w1"].power_off()
    assert there.wait(timeout=30) != 0
    assert elsewhere.poll() is None
    assert not reaches(lab, "w2", "w1")
    with pytest.raises(LabFailed, match="w1 is off"):
        lab["w1"].run(["true"])
    lab["w1"].boot()
    wait_reachable(lab, "w2", "w1")
    elsewhere.kill()
    elsewhere.wait(timeout=30)


def test_a_host_keeps_its_mac_address_after_a_power_cut(lab: Lab) -> None:
    def mac(host: str) -> str:
        return lab[host].run(["ip", "-brief", "link", "show", "eth0"]).stdout.split()[2]

    before = mac("w1")
    lab["w1"].power_off()
    lab["w1"].boot()
    assert mac("w1") == before != mac("w2")


def test_signals_reach_the_command_and_its_exit_code_comes_back(lab: Lab) -> None:
    script = "trap 'exit 7' TERM; echo up; while :; do sleep 0.01; done"
    process = lab["w1"].popen(["sh", "-c", script], stdout=subprocess.PIPE)
    assert process.stdout is not None
    with process.stdout:
        assert process.stdout.readline() == b"up\n"
        process.send_signal(signal.SIGSTOP)
        # The helper stops itself after the command, and would miss a SIGCONT that arrives before that.
        status = Path(f"/proc/{process.pid}/status")
        until("the helper is stopped", status.read_text, holds=lambda text: "State:\tT" in text)
        process.send_signal(signal.SIGCONT)
        process.terminate()
        assert process.wait(timeout=30) == 7
    with pytest.raises(CommandFailed, match="w1: `false` ended with 1"):
        lab["w1"].run(["false"])


def test_killing_the_handle_kills_the_command(lab: Lab) -> None:
    process = lab["w1"].popen(["sleep", "1000"])
    inner = process.inner_pid
    assert inner in lab["w1"].processes()
    process.kill()
    process.wait(timeout=30)
    assert inner not in lab["w1"].processes()


def test_cut_drops_both_ways_between_two_hosts_until_healed(lab: Lab) -> None:
    lab.cut("w1", "w2")
    assert not reaches(lab, "w1", "w2")
    assert not reaches(lab, "w2", "w1")
    wait_reachable(lab, "w1", "m1")
    assert lab.fault_packets("w2") >= 1
    lab.heal()
    wait_reachable(lab, "w1", "w2")


def test_isolate_cuts_a_host_off_from_all_others(lab: Lab) -> None:
    lab.isolate("w1")
    assert not reaches(lab, "w1", "m1")
    assert not reaches(lab, "m1", "w1")
    wait_reachable(lab, "w1", "w1")
    wait_reachable(lab, "m1", "w2")
    lab.heal()


def test_each_host_pulls_from_the_registry_and_runs_with_limits_of_its_own(lab: Lab) -> None:
    registry.start(lab)
    run = ["podman", "run", "--rm", "--network", "none", "--memory", "64m", registry.BUSYBOX]
    read_limit = "cat /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || cat /sys/fs/cgroup/memory.max"
    for name in ("w1", "w2"):
        assert lab[name].run([*run, "sh", "-c", read_limit]).stdout == f"{64 * 1024 * 1024}\n"


def test_orphaned_lab_is_swept(machine_unchanged: None) -> None:
    program = (
        "import os, signal; from tests.cluster.lab import Lab\n"
        "with Lab(hosts=['a']) as lab: print(lab.id, flush=True); os.kill(os.getpid(), signal.SIGKILL)"
    )
    with subprocess.Popen([sys.executable, "-c", program], cwd=ROOT, stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout is not None
        lab_id = owner.stdout.readline().strip()
        # Concurrent test runs sweep too, but they leave the lab alone until its owner is reaped.
        os.waitid(os.P_PID, owner.pid, os.WEXITED | os.WNOWAIT)
        assert any("catatonit" in line for line in traces(lab_id))
    assert owner.returncode == -signal.SIGKILL
    assert lab_id in record.sweep()
    assert traces(lab_id) == []


def test_a_failing_block_leaves_nothing(machine_unchanged: None) -> None:
    with pytest.raises(ZeroDivisionError):
        with Lab(hosts=["a", "b"]) as lab:
            lab["a"].popen(["sleep", "1000"])
            raise ZeroDivisionError
    assert traces(lab.id) == []


def test_a_kept_lab_stays_until_it_is_taken_down_by_name(machine_unchanged: None) -> None:
    with Lab(hosts=["a"], keep="to look at") as lab:
        pass
    assert lab.id not in record.sweep()
    lab_record = record.load(lab.id)
    assert lab_record is not None
    assert record.kept("to look at") == [lab.id]
    assert lab_record.owner_pid == os.getpid()
    subprocess.run([sys.executable, "-m", "tests.cluster.lab", "down", lab.id], cwd=ROOT, check=True)
    lab.down()
    assert traces(lab.id) == []
