"""Configure every level: no example of a property fails for being slow, and each failure prints how to repeat it.

Programs under test can be interrupted, also when the tests run as a job in a shell's background, which ignores SIGINT.
"""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from tests.kubernetes.server import Server
from tests.support.go import QUICK_START

collect_ignore = ["vm"]  # these run only when they are named: make test-vm

settings.register_profile(
    "orchestr8",
    deadline=None,
    derandomize=True,  # each run tries the same examples: what is green stays green until the code changes
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("orchestr8")

signal.signal(signal.SIGINT, signal.default_int_handler)
os.environ.update(QUICK_START)
os.environ.pop("SUDO_UID", None)  # setup commands would write to the kubeconfig of the user who ran `sudo make test`


def pytest_collection_finish() -> None:
    """Spare the collector of garbage the modules and the tests, which stay to the end."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session")
def kubernetes_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Kubernetes' own API server on 127.0.0.1. All tests share it: each uses names or a namespace of its own."""
    with Server(tmp_path_factory.mktemp("kubernetes")) as server:
        yield server
