"""Tests that the daemons do not spend memory on libraries that they rarely need, and can load them later."""

from __future__ import annotations

import importlib
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestr8.util.deferred_imports import RARELY_USED, deferred_imports

LOAD_ROLE = """
import sys, orchestr8.__main__
from orchestr8.cli.verbs import daemons
with daemons._loading_role():
    import orchestr8.{role}.main
"""
NEVER_AT_STARTUP = {*RARELY_USED, "anyio", "h2", "re2", "orchestr8.cli.verbs.masters"}
USE_LIBRARIES = """
from orchestr8.api.patch.json_patch import json_patch
from orchestr8.manifests import yaml_values
from orchestr8.master.notifications import message
assert json_patch({}, [{"op": "add", "path": "/a", "value": 1}]) == {"a": 1}
assert yaml_values.dump({"a": "y"}) == 'a: "y"\\n'
assert message.policy.SMTP.linesep == "\\r\\n"
assert orchestr8.backup.s3.ElementTree.fromstring("<a/>").tag == "a"
assert orchestr8.master.apiserver.transport.websocket.wsproto.events.Ping().response().payload == b""
"""


def modules_after(script: str) -> set[str]:
    return set(subprocess.check_output([sys.executable, "-c", f"{script}print(*sys.modules)"], text=True).split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "unneeded"), [("master", {"dns", "pyrage", "requests"}), ("worker", {"jwt", "pysyncobj"})]
)
def test_daemon_starts_without_rarely_used_libraries(role: str, unneeded: set[str]) -> None:
    assert modules_after(LOAD_ROLE.format(role=role)) & (NEVER_AT_STARTUP | unneeded) == set()


@pytest.mark.slow
def test_master_loads_the_libraries_on_first_use() -> None:
    assert {"yaml", "jsonpatch", "wsproto"} <= modules_after(LOAD_ROLE.format(role="master") + USE_LIBRARIES)


@pytest.fixture
def library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The source file of a module named rare_library."""
    monkeypatch.syspath_prepend(tmp_path)
    file = tmp_path / "rare_library.py"
    file.write_text("VERSION = 1\nINSTANCE = object()\n")
    yield file
    sys.modules.pop("rare_library", None)


def test_library_that_was_upgraded_after_startup_is_loaded(library: Path) -> None:
    with deferred_imports(["rare_library"]):
        module = importlib.import_module("rare_library")
    library.unlink()
    with pytest.raises(ImportError):
        _ = module.VERSION
    library.write_text("VERSION = 2\n")
    importlib.invalidate_caches()
    assert module.VERSION == 2


def test_use_during_startup_loads_the_real_module(library: Path) -> None:
    with deferred_imports(["rare_library"]):
        assert importlib.import_module("rare_library").VERSION == 1
    assert sys.modules["rare_library"].__file__ == str(library)


def test_threads_share_one_copy(library: Path) -> None:
    with deferred_imports(["rare_library"]):
        module = importlib.import_module("rare_library")
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda _: module.INSTANCE, range(8))) == {sys.modules["rare_library"].INSTANCE}
