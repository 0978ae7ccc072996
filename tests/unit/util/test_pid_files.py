"""Tests of the locks of daemons, with real processes."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from orchestr8.util import pid_files
from orchestr8.util.descriptors import try_lock

# After the first line of input, only the main thread exits. The process is then a zombie with open descriptors, like a
# killed worker whose other thread waits for a frozen volume.
DAEMON = """
import ctypes, pathlib, sys, threading
from orchestr8.util import pid_files

def outlive_main_thread():
    while pathlib.Path("/proc/self/stat").read_text().split()[2] != "Z":
        pass
    print("zombie", flush=True)
    threading.Event().wait()

with pid_files.holding(pathlib.Path(sys.argv[1]), RuntimeError()):
    print("locked", flush=True)
    input()
    threading.Thread(target=outlive_main_thread).start()
    ctypes.CDLL(None).pthread_exit(None)
"""


class Taken(Exception):
    pass


@contextlib.contextmanager
def daemon(path: Path):
    command = [sys.executable, "-c", DAEMON, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
        try:
            assert process.stdout.readline() == "locked\n"
            yield process
        finally:
            process.kill()


def test_a_live_process_keeps_its_lock(tmp_path):
    with daemon(tmp_path / "pid") as process:
        with pytest.raises(Taken), pid_files.holding(tmp_path / "pid", Taken()):
            pass
        assert pid_files.holder(tmp_path / "pid") == process.pid
    assert pid_files.holder(tmp_path / "pid") == 0


def test_the_pid_of_an_earlier_process_is_replaced(tmp_path):
    with daemon(tmp_path / "pid"):
        pass
    with pid_files.holding(tmp_path / "pid", Taken()):
        assert (tmp_path / "pid").read_text() == f"{os.getpid()}\n"
        assert pid_files.holder(tmp_path / "pid") == os.getpid()


def test_the_lock_of_a_zombie_is_taken_over(tmp_path):
    path = tmp_path / "pid"
    with daemon(path) as process:
        process.stdin.write("\n")
        assert process.stdout.readline() == "zombie\n"
        with path.open() as file:
            assert not try_lock(file.fileno())

        assert pid_files.holder(path) == 0
        with pid_files.holding(path, Taken()):
            assert pid_files.holder(path) == os.getpid()
            with pytest.raises(Taken), pid_files.holding(path, Taken()):
                pass


def test_a_lock_without_a_pid_is_respected(tmp_path):
    """Earlier releases wrote no PID into the lock of the kubelet directory."""
    with (tmp_path / "lock").open("w") as file:
        assert try_lock(file.fileno())
        with pytest.raises(Taken), pid_files.holding(tmp_path / "lock", Taken()):
            pass


def test_the_target_of_a_symlink_is_not_overwritten(tmp_path):
    """The pods of plugins can write to the kubelet directory."""
    (tmp_path / "target").write_text("data")
    (tmp_path / "lock").symlink_to("target")
    with pytest.raises(OSError, match="symbolic links"), pid_files.holding(tmp_path / "lock", Taken()):
        pass
    assert (tmp_path / "target").read_text() == "data"
