"""Tests that a daemon does not spend memory on the other role, on the command line or on optional features."""

from __future__ import annotations

import subprocess
import sys

import pytest

from orchestr8.master import optional_features

LOAD_ROLE = """
import sys, orchestr8.__main__
from orchestr8.cli.hosts import daemons
with daemons.loading_role():
    import orchestr8.{role}.main
print(*sys.modules)
"""
NEVER_AT_STARTUP = {
    "anyio",
    "asyncio",
    "email.policy",
    "h2",
    "jsonpatch",
    "re2",
    "wsproto",
    "orchestr8.cli.hosts.masters.membership",
    "orchestr8.cli.transport.cluster",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "unneeded"),
    [
        ("master", {"dns", "minio", "pyrage", "requests", *optional_features.MODULES}),
        ("worker", {"jwt", "orchestr8.raft.driver", "pysyncobj"}),
    ],
)
def test_daemon_starts_without_rarely_used_libraries(role: str, unneeded: set[str]) -> None:
    loaded = subprocess.check_output([sys.executable, "-c", LOAD_ROLE.format(role=role)], text=True).split()
    assert set(loaded) & (NEVER_AT_STARTUP | unneeded) == set()


@pytest.mark.slow
def test_loading_freezes_no_garbage() -> None:
    script = LOAD_ROLE.format(role="worker") + "import gc; gc.unfreeze(); print(gc.collect())"
    assert subprocess.check_output([sys.executable, "-c", script], text=True).split()[-1] == "0"


@pytest.mark.slow
def test_structlog_still_reaches_asyncio() -> None:
    script = LOAD_ROLE.format(role="worker") + (
        "import asyncio, structlog; asyncio.run(structlog.get_logger().ainfo('from-asyncio'))"
    )
    assert "from-asyncio" in subprocess.check_output([sys.executable, "-c", script], text=True)


@pytest.mark.slow
def test_setup_commands_do_not_import_the_daemons() -> None:
    script = "import sys, orchestr8.cli.hosts.setup.init_new, orchestr8.worker.agent.masters.link; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert set(loaded) & {"orchestr8.worker.main", "orchestr8.worker.network.base", "orchestr8.api.kinds"} == set()
