"""Tests of the lock that keeps two processes from sharing a master's state."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from orchestr8.errors import ConfigError
from orchestr8.master.state.lock import exclusive_state

_HOLD = "import sys; from pathlib import Path; from orchestr8.master.state.lock import exclusive_state\n" + (
    "with exclusive_state(Path(sys.argv[1])): print('held', flush=True); sys.stdin.read()"
)


def test_second_process_is_rejected_until_the_first_exits(tmp_path: Path) -> None:
    holder = subprocess.Popen(
        [sys.executable, "-c", _HOLD, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert holder.stdout is not None
    assert holder.stdout.readline() == b"held\n"
    with pytest.raises(ConfigError, match="systemctl stop orchestr8-master"), exclusive_state(tmp_path):
        pass
    holder.kill()
    holder.communicate()
    with exclusive_state(tmp_path), pytest.raises(ConfigError), exclusive_state(tmp_path):
        pass
