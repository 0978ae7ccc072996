"""Tests of the modules that a master defers. tests/cluster/test_first_use.py checks running masters."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import trio

from orchestr8.api import application, operation
from orchestr8.api.encoding import codec
from orchestr8.master import first_use
from orchestr8.master.ingress.gateway import objects as gateway_objects
from orchestr8.release.versions import DIRECTORY
from orchestr8.version import VERSION

# If the master outgrows this, defer the new code or raise the limit. A module costs about 30 KB.
STARTUP_MODULES_MAX = 941
FIRST_USE_MODULES_MAX = 90  # about a tenth of the election timeout
# These hold the planners, and are reached only through async functions, which load them in a thread.
LOADED_IN_THREAD = {f"orchestr8.master.applications.{name}" for name in ("preview", "release")}
START = """
import gc, importlib, inspect, os, sys, orchestr8.__main__
from orchestr8.cli.verbs import daemons
with daemons._loading_master():
    import orchestr8.master.main
from orchestr8.master.first_use import deferred_modules
"""
LOAD_EACH_FIRST = """
for name in deferred_modules():
    if not os.fork():
        before = set(sys.modules)
        importlib.import_module(name)
        print(name, sum(each.startswith("orchestr8.") for each in sys.modules.keys() - before), flush=True)
        os._exit(0)
    assert os.wait()[1] == 0, name
"""
RESOLVE_STUBS = """
gc.unfreeze()
for stub in [each for each in gc.get_objects() if inspect.isfunction(each)]:
    if stub.__code__.co_qualname.startswith("_create_stub.") and stub.__module__ in deferred_modules():
        target = getattr(importlib.import_module(stub.__module__), stub.__name__)
        assert inspect.isfunction(target) and target is not stub, target
        assert inspect.iscoroutinefunction(target) == inspect.iscoroutinefunction(stub), target
        print(stub.__name__)
"""


def run_after_start(script: str) -> list[str]:
    return subprocess.check_output([sys.executable, "-c", START + script], text=True).split()


@pytest.mark.slow
def test_master_starts_without_the_deferred_modules() -> None:
    loaded = set(run_after_start("print(*sys.modules)"))
    unwanted = {*first_use.deferred_modules(), "email.message", "http.client", "orchestr8.cli.cluster"}
    assert loaded & unwanted == set(), "import the module instead of its classes and constants"
    assert sum(name.startswith("orchestr8.") for name in loaded) <= STARTUP_MODULES_MAX


@pytest.mark.slow
def test_any_module_can_be_used_first_and_loads_a_bounded_amount_of_code() -> None:
    words = run_after_start(LOAD_EACH_FIRST)
    for name, count in zip(words[::2], words[1::2], strict=True):
        assert int(count) <= FIRST_USE_MODULES_MAX * (2 if name in LOADED_IN_THREAD else 1), name


@pytest.mark.slow
def test_every_stub_resolves_to_a_function_of_the_same_type() -> None:
    assert {"perform_drain", "backup_jobs"} <= set(run_after_start(RESOLVE_STUBS))


@pytest.mark.parametrize(
    ("tree", "defers"), [(None, False), (Path("/usr/lib/orchestr8"), False), (DIRECTORY / VERSION, True)]
)
def test_nothing_is_deferred_if_pip_or_dpkg_can_replace_it(
    tree: Path | None, defers: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(first_use, "_PROJECT_FILE", tmp_path / "pyproject.toml")
    monkeypatch.setattr(first_use, "running_tree", lambda: tree)
    assert bool(first_use.deferred_modules()) == defers


def test_listed_kinds_exist() -> None:
    for kind in {kind for listed in first_use.BY_KIND for kind in listed}:
        custom = {application.STORED_KIND, operation.STORED_KIND, *gateway_objects.KINDS}
        assert kind in custom or codec.class_of(kind).__name__ == kind


async def test_code_loads_once_its_kind_has_an_object(autojump_clock: object, monkeypatch: pytest.MonkeyPatch) -> None:
    async def load(name: str) -> None:
        monkeypatch.setitem(sys.modules, name, sys)

    monkeypatch.setattr(first_use, "BY_KIND", {("CronJob", "Job"): ("jobs",), ("Ingress",): ("sites",)})
    monkeypatch.setattr(first_use, "load_in_thread", load)
    first = iter([["Pod"]])
    with trio.move_on_after(60):
        await first_use.load_used_features(lambda: next(first, ["Job", "Pod"]))
    assert sys.modules.keys() & {"orchestr8.jobs", "orchestr8.sites"} == {"orchestr8.jobs"}
