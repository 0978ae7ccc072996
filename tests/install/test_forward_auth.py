"""Run the tests of our Lua scripts with the HAProxy of the other Debian release, whose behaviour differs."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from distribution.downloads import own_release

pytestmark = pytest.mark.slow

_INGRESS = Path(__file__).parents[1] / "integration" / "master" / "ingress"
_TESTS = (
    _INGRESS / "classic" / "test_forward_auth.py",
    _INGRESS / "proxy" / "test_connections.py",
    _INGRESS / "proxy" / "test_no_replay.py",
)


def test_forward_authentication_and_crashed_backends_with_the_other_haproxy(
    root_of: Callable[[str], Path], tmp_path: Path
) -> None:
    root = root_of("bookworm" if own_release() == "trixie" else "trixie")
    (loader,) = root.glob("usr/lib/*-linux-gnu/ld-linux-*")
    command = shlex.join(map(str, (loader, "--library-path", loader.parent, root / "usr/sbin/haproxy")))
    (tmp_path / "haproxy").write_text(f'#!/bin/sh\ntouch "$0.used"\nexec {command} "$@"\n')
    (tmp_path / "haproxy").chmod(0o755)
    subprocess.run(
        [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'tests'}", *_TESTS],
        env={**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"},
        check=True,
    )
    assert (tmp_path / "haproxy.used").exists()
