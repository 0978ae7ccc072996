"""Tests that the daemons do not spend memory on libraries that they rarely need, and can load them later."""

from __future__ import annotations

import importlib
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.util.deferred_imports import ONLY_EXPORTED, RARELY_USED, deferred_imports

LOAD_ROLE = """
import sys, orchestr8.__main__
from orchestr8.cli.verbs import daemons
with daemons._loading_role():
    import orchestr8.{role}.main
"""
NEVER_AT_STARTUP = {*RARELY_USED, *ONLY_EXPORTED, "anyio", "h2", "re2", "orchestr8.cli.verbs.masters"}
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
    needed = {"email.utils"} if role == "worker" else set()  # by Podman's client library
    assert modules_after(LOAD_ROLE.format(role=role)) & (NEVER_AT_STARTUP | unneeded) <= needed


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


@pytest.mark.slow
def test_worker_can_still_guess_the_encoding_of_a_response() -> None:
    script = "import requests\nassert requests.compat.chardet.detect(b'plain text')['encoding'] == 'ascii'\n"
    assert "charset_normalizer.api" in modules_after(LOAD_ROLE.format(role="worker") + script)


FEATURE = """
import functools, threading

THREAD = threading.current_thread()


class Model: ...


def add(a, b):
    return a + b


async def answer(text):
    return text, THREAD


async def stream():
    yield 1


@functools.cache
def cached(): ...
"""


@pytest.fixture
def feature(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The placeholder of the module product.feature."""
    (tmp_path / "product").mkdir()
    (tmp_path / "product/__init__.py").write_text("from product import feature\nfrom product.feature import add\n")
    (tmp_path / "product/feature.py").write_text(FEATURE)
    monkeypatch.syspath_prepend(tmp_path)
    with deferred_imports(["product.feature"]):
        product = importlib.import_module("product")
    yield product.feature
    del sys.modules["product"], sys.modules["product.feature"]


def test_imported_function_loads_its_module_when_called(feature: Any) -> None:
    assert "product.feature" not in sys.modules
    assert sys.modules["product"].add(1, b=2) == 3


async def test_async_function_loads_its_module_in_a_thread_even_if_cancelled(feature: Any) -> None:
    with trio.CancelScope() as scope:
        scope.cancel()
        text, thread = await feature.answer("a")
    assert text == "a" and thread is not threading.current_thread()


@pytest.mark.parametrize("name", ["THREAD", "Model", "stream", "cached"])
def test_only_plain_functions_get_a_stub(feature: Any, name: str) -> None:
    assert getattr(feature, name) is getattr(sys.modules["product.feature"], name)
