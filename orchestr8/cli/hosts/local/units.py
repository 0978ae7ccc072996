"""Installation, inspection and removal of the systemd units.

The master's unit hides home directories, so an installation inside one is rejected.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sys
from pathlib import Path

import click

from orchestr8.cli.output.failures import TIMED_OUT, Failure, file_failure, root_hint
from orchestr8.config import SYSTEMD_DIR
from orchestr8.release import tree, versions
from orchestr8.upgrade.systemd import unit_of
from orchestr8.util.atomic_files import replace_file
from orchestr8.util.programs import ProgramResult, ProgramTimeout, run_program
from orchestr8.util.trees import list_tree

ROLES = ("master", "worker")
UNIT_DIR = Path("/etc/systemd/system")
USER = "orchestr8"

_COMMAND_SECONDS = 3_600  # a unit may extend its start timeout for half an hour
_PACKAGE = Path(__file__).resolve().parents[3]
_NO_LANDLOCK = Path("orchestr8-master.service.d/no-landlock.conf")
# landlock_create_ruleset(NULL, 0, LANDLOCK_CREATE_RULESET_VERSION), which has the same number on every architecture
_LANDLOCK_PROBE = "import ctypes; print(ctypes.CDLL(None).syscall(444, None, ctypes.c_size_t(0), 1))"
_SELINUX = Path("/sys/fs/selinux/enforce")
_HOMES = (Path("/home"), Path("/root"), Path("/run/user"))


def has_systemd() -> bool:
    """Return whether systemd is installed, even in an image that has not booted yet."""
    return shutil.which("systemctl") is not None


def is_systemd_running() -> bool:
    return SYSTEMD_DIR.is_dir()


def active_roles() -> list[str]:
    """Return the roles that systemd is running on this host."""
    if not is_systemd_running():
        return []
    command = ["systemctl", "is-active", *map(unit_of, ROLES)]
    states = _run(*command).text.split()
    return [role for role, state in zip(ROLES, states, strict=False) if state in ("active", "reloading")]


def show(role: str, *properties: str) -> dict[str, str]:
    """Return properties of the role's unit. Raises Failure."""
    printed = call("systemctl", "show", f"--property={','.join(properties)}", unit_of(role))
    return dict(line.split("=", 1) for line in printed.splitlines())


def main_pid(role: str) -> int:
    """Return the PID of the role's main process, or 0. Raises Failure."""
    return int(show(role, "MainPID")["MainPID"])


def disable(role: str) -> None:
    """Stop and disable the role's unit, if it exists. Raises Failure."""
    if is_systemd_running() and (UNIT_DIR / unit_of(role)).exists():
        call("systemctl", "disable", "--now", unit_of(role))


def install_units(unit_dir: Path = UNIT_DIR) -> list[Path]:
    """Write the units and return the files that changed. Raises Failure."""
    program, source = _program(), _source()
    if unit_dir == UNIT_DIR:
        _ensure_user()
    command, changed = " ".join(map(quote_for_unit, program)), []
    for name in _unit_files():
        if name == _NO_LANDLOCK and (lacks := _lacks_landlock()) is not True:
            if lacks is False and (unit_dir / name).exists():
                _remove(unit_dir / name, unit_dir)
            continue
        text = (source / name).read_text().replace(f"ExecStart={versions.COMMAND} ", f"ExecStart={command} ")
        if _write(unit_dir / name, text):
            changed.append(unit_dir / name)
    _reload(unit_dir)
    return changed


def remove_units(unit_dir: Path = UNIT_DIR) -> list[Path]:
    """Stop and remove the units, and return the removed files. Raises Failure."""
    present = [unit_dir / name for name in _unit_files() if (unit_dir / name).exists()]
    # Stop a path unit before the service that it would start, and the worker before its master.
    for path in sorted(present, key=lambda path: (path.suffix != ".path", path.name != unit_of("worker"))):
        if unit_dir == UNIT_DIR and path.parent == unit_dir and is_systemd_running():
            call("systemctl", "disable", "--now", path.name)
        _remove(path, unit_dir)
    if present:
        _reload(unit_dir)
    return present


def require_readable_installation() -> None:
    """Raise Failure if the master cannot read this installation, as its own user and without home directories."""
    if tree.running_tree() is not None:  # the binary is copied to a readable location
        return
    for path in (Path(_program()[0]), _PACKAGE, Path(sys.base_prefix)):
        real = path.resolve()
        unreadable = [str(directory) for directory in real.parents if not directory.stat().st_mode & 0o001]
        unreadable += [str(home) for home in _HOMES if real.is_relative_to(home)]
        if unreadable:
            raise Failure(
                f"{path} is inside {unreadable[0]}, which the masters' user {USER} cannot read",
                "install it for all users: python3 -m venv /opt/orchestr8 && /opt/orchestr8/bin/pip install SOURCE",
            )


def quote_for_unit(word: str) -> str:
    """Quote one argument for a unit's command line. Source: systemd.service(5), COMMAND LINES."""
    if re.fullmatch(r"[\w@/.:+-]+", word):
        return word
    escaped = re.sub(r'[\\"]', r"\\\g<0>", word).replace("%", "%%").replace("$", "$$").replace("\n", "\\n")
    return f'"{escaped}"'


def has_user() -> bool:
    return _run("getent", "passwd", USER).returncode == 0


def call(*words: str) -> str:
    done = _run(*words)
    if done.returncode:
        raise Failure(f"{' '.join(words)}: {done.error_text}", root_hint())
    return done.text


def _run(*words: str) -> ProgramResult:
    try:
        return run_program(words, seconds=_COMMAND_SECONDS)
    except FileNotFoundError as error:
        raise Failure(
            f"{words[0]} is not installed on this host", "installation requires systemd and passwd"
        ) from error
    except ProgramTimeout as error:
        raise Failure(str(error), "see what systemd is waiting for: systemctl list-jobs", TIMED_OUT) from error


def _source() -> Path:
    """Return the directory with the units: in the installed package, or next to it in a source tree."""
    for directory in (_PACKAGE / "systemd", _PACKAGE.parent / "systemd"):
        if (directory / unit_of("master")).exists():
            return directory
    raise Failure("this installation has no systemd units", "install orchestr8 with pip from its source tree")


def _unit_files() -> list[Path]:
    source = _source()
    return sorted(path.relative_to(source) for path in list_tree(source) if path.is_file())


def _program() -> list[str]:
    """Return the command that systemd should use to run this installation."""
    if tree.running_tree() is not None:
        # SELinux labels our tree as libraries, and a service that starts from one stays in systemd's confined domain.
        return [*(["/usr/bin/env"] if _SELINUX.exists() else []), str(versions.COMMAND)]
    called = Path(sys.argv[0])
    if called.name == "orchestr8" and called.is_file():
        return [os.path.abspath(called)]  # noqa: PTH100 - a link stays a link: what it points to may be upgraded
    return [sys.executable, "-m", "orchestr8"]


def _write(path: Path, text: str) -> bool:
    """Replace the file atomically if its contents differ, and return whether they did."""
    try:
        if path.is_file() and path.read_bytes() == text.encode():
            return False
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, text.encode())
    except OSError as error:
        raise file_failure(error) from error
    return True


def _remove(path: Path, unit_dir: Path) -> None:
    try:
        path.unlink()
    except OSError as error:
        raise file_failure(error) from error
    if path.parent != unit_dir:
        with contextlib.suppress(OSError):  # the directory contains other files
            path.parent.rmdir()


def _lacks_landlock() -> bool | None:
    """Return None if that is unknown: a container may hide the list, and the upgrade's unit may kill the probe."""
    with contextlib.suppress(OSError):
        return "landlock" not in Path("/sys/kernel/security/lsm").read_text().strip().split(",")
    done = _run(sys.executable, "-I", "-c", _LANDLOCK_PROBE)
    return None if done.returncode else int(done.text) < 1


def _reload(unit_dir: Path) -> None:
    if unit_dir == UNIT_DIR and is_systemd_running():
        call("systemctl", "daemon-reload")


def _ensure_user() -> None:
    if not has_user():
        call("useradd", "--system", "--user-group", "--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin", USER)
        click.echo(f"created the system user {USER}")
