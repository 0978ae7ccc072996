"""Keep the unit tests from starting programs that a fresh host does not have."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import pytest

# The README requires git, and the others are part of every Debian system.
BASE_PROGRAMS = (
    *("apt-config", "awk", "bash", "cat", "chmod", "cp", "diff", "dirname", "env", "false", "git", "grep", "head"),
    *("ldconfig", "ln", "ls", "mkdir", "mv", "rm", "sed", "sh", "sleep", "sort", "tar", "touch", "tr", "true", "uname"),
)
_STARTS = ("subprocess.Popen", "os.exec", "os.posix_spawn")  # audit events with the program first, the environment last
_VENV = Path(sys.executable).parent


class _Guard:
    def __init__(self, directories: Sequence[Path], machine_path: str) -> None:
        self.is_active = True
        self._directories, self._machine_path = directories, machine_path

    def __call__(self, event: str, arguments: tuple[object, ...]) -> None:
        if event in _STARTS and self.is_active and isinstance(arguments[0], str | bytes | os.PathLike):
            self._check(os.fsdecode(arguments[0]), arguments[-1] or os.environ)

    def _check(self, program: str, environment: Mapping[str, str]) -> None:
        found = shutil.which(program, path=f"{environment.get('PATH', '')}:{self._machine_path}")
        if found is None or Path(found).name in BASE_PROGRAMS:
            return
        if not any(Path(found).absolute().is_relative_to(each) for each in self._directories):
            pytest.fail(f"`make test-unit` does not install {found}: move this test to tests/integration/")


@contextmanager
def only_base_programs(temporary: Path) -> Iterator[None]:
    """Allow the base programs, those of the virtual environment, and those that tests write below ``temporary``.

    An audit hook checks what this process starts, and a reduced PATH limits what its children find.
    """
    machine_path, links = f"{os.environ['PATH']}:/usr/sbin:/sbin", temporary / "base-programs"
    links.mkdir(exist_ok=True)
    for name in BASE_PROGRAMS:
        if (found := shutil.which(name, path=machine_path)) and not (links / name).exists():
            (links / name).symlink_to(found)
    guard = _Guard((_VENV, temporary), machine_path)
    sys.addaudithook(guard)  # hooks cannot be removed
    try:
        with mock.patch.dict(os.environ, PATH=f"{_VENV}:{links}"):
            yield
    finally:
        guard.is_active = False
