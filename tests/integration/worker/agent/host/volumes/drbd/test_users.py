"""Tests of finding the processes that use a device, with real mount namespaces and cgroups. They need root."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import uuid
from pathlib import Path

import pytest

from orchestr8.util.confinement import ConfinedView
from orchestr8.worker.agent.host.volumes import kernel, users
from orchestr8.worker.agent.host.volumes.drbd import handler, status
from tests.cluster.api import until


@pytest.fixture
def device(tmp_path):
    """A tmpfs at tmp_path/mnt stands in for the device: the mount table only needs its unique name."""
    name = f"/dev/drbd{uuid.uuid4().int}"
    (tmp_path / "mnt").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", name, tmp_path / "mnt"], check=True)
    for directory in ("mnt/data/files", "claim", "jail"):
        (tmp_path / directory).mkdir(parents=True)
    yield name
    users.unmount(name)


def remove_cgroup(cgroup):
    """Return whether it was empty. An orphan leaves its cgroup a moment after it has closed its pipes."""
    with contextlib.suppress(OSError):
        cgroup.rmdir()
    return not cgroup.exists()


@pytest.fixture
def start(tmp_path):
    """Return a function that runs a script in a new mount namespace, and waits until it prints a line."""
    root = Path("/sys/fs/cgroup")
    cgroup = (root / "pids" if (root / "pids").is_dir() else root) / f"libpod-test-{uuid.uuid4().hex}"
    cgroup.mkdir()
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(until, "the cgroup is removed", lambda: remove_cgroup(cgroup), holds=bool)

        def start(script, *, is_container=True):
            join = f"echo $$ >{cgroup}/cgroup.procs" if is_container else "true"
            command = ["unshare", "--mount", "sh", "-ec", f"{join}; {script}"]
            process = subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            cleanup.enter_context(process)
            cleanup.callback(process.kill)
            assert process.stdout.readline()
            return process

        yield start


WAIT = "echo ready; exec cat"
WITH_CLAIM = "mount --bind mnt/data/files claim"


def is_running(process):
    process.stdin.write(b"x\n")
    process.stdin.flush()
    return process.stdout.readline() == b"x\n"


def test_only_containers_with_the_device_are_killed(device, start):
    with_claim, with_host_path = start(f"{WITH_CLAIM}; umount mnt; {WAIT}"), start(WAIT)
    without, host_service = start(f"umount mnt; {WAIT}"), start(WAIT, is_container=False)
    users.kill_containers(device)
    assert (with_claim.wait(), with_host_path.wait()) == (-signal.SIGKILL, -signal.SIGKILL)
    assert is_running(without) and is_running(host_service)


def test_only_containers_with_a_claim_are_paused(device, start):
    with_claim, with_host_path = start(f"{WITH_CLAIM}; {WAIT}"), start(WAIT)
    users.pause_containers(device, paused=True)
    assert os.WIFSTOPPED(os.waitpid(with_claim.pid, os.WUNTRACED)[1])
    assert is_running(with_host_path)
    users.pause_containers(device, paused=False)
    assert is_running(with_claim)


def test_fence_handler_pauses_containers_for_as_long_as_the_device_is_frozen(device, start, tmp_path, monkeypatch):
    def set_state(io):
        line = f"{minor}: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C {io}---d-\n    dw:0 dr:0 oos:0\n"
        assert status.parse_devices(line)[int(minor)].is_frozen == (io == "s")
        (tmp_path / "next").write_text(line)
        (tmp_path / "next").replace(status.STATUS_FILE)

    minor = device.removeprefix("/dev/drbd")
    monkeypatch.setattr(status, "STATUS_FILE", tmp_path / "drbd")
    monkeypatch.setattr(handler, "PAUSE_AFTER_SECONDS", 0.1)
    (tmp_path / "drbd-handler").write_text("the script of an earlier release")
    handler.FenceHandler(tmp_path, tmp_path).upgrade()
    shutil.copy(shutil.which("busybox"), tmp_path / "jail")
    jailed = start(
        f"{WITH_CLAIM}; exec 3<&0; cat <&3 & exec chroot jail /busybox sh -c 'echo; exec /busybox sleep 999'"
    )
    with_host_path, host_service = start(WAIT), start(f"{WITH_CLAIM}; {WAIT}", is_container=False)

    set_state("s")
    try:
        assert (
            subprocess.run([tmp_path / "drbd-handler", "fence-peer", f"orchestr8-{minor}"], check=False).returncode == 1
        )
        assert os.WIFSTOPPED(os.waitpid(jailed.pid, os.WUNTRACED)[1])
        assert is_running(with_host_path) and is_running(host_service)
    finally:
        set_state("r")
    assert os.WIFCONTINUED(os.waitpid(jailed.pid, os.WCONTINUED)[1])


def test_a_process_in_a_chroot_is_found_through_its_container(device, start, tmp_path, monkeypatch):
    shutil.copy(shutil.which("busybox"), tmp_path / "jail")
    jailed = "exec chroot jail /busybox sh -c 'echo ready; exec /busybox cat'"
    with_helper = start(f"{WITH_CLAIM}; exec 3<&0; cat <&3 & {jailed}")
    alone = start(f"{WITH_CLAIM}; {jailed}")
    users.kill_containers(device)
    assert (with_helper.wait(), with_helper.stdout.read()) == (-signal.SIGKILL, b""), "both processes must end"
    assert is_running(alone)
    # Other tests' containers must not be killed for being in a chroot.
    monkeypatch.setattr(users, "_processes", lambda: [Path("/proc", str(alone.pid))])
    users.kill_containers(device, even_if_unsure=True)
    assert alone.wait() == -signal.SIGKILL


def test_unmounting_interrupts_a_backup(device, tmp_path):
    assert kernel.device_at(tmp_path / "mnt") == device
    with (
        contextlib.closing(ConfinedView(tmp_path / "mnt/data/files", writable=False)) as view,
        subprocess.Popen(
            ["env", "--default-signal=INT", "sh", "-c", WAIT],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            **view.program_options(),
        ) as backup,
    ):
        assert backup.stdout.readline()
        users.unmount(device)
        assert backup.wait() == -signal.SIGINT
    assert kernel.mounts_of(device) == []
