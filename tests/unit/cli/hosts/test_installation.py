"""Tests of what installation does, and refuses to do, on other distributions. No step changes this host."""

from __future__ import annotations

import os

import pytest
from click.testing import CliRunner

from orchestr8.cli.hosts.local import installation, packages, preflight, units
from orchestr8.cli.hosts.setup import install
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.config import WorkerSection
from orchestr8.release import versions
from tests import ROOT
from tests.support.doctor.systems import system


@pytest.fixture
def steps_on(monkeypatch, tmp_path):
    """Return a function that makes this host a distribution, and returns the list of the steps that then run."""
    steps = []
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(preflight, "WorkerSection", lambda: WorkerSection(data_dir=str(tmp_path)))
    monkeypatch.setattr(preflight, "run_preflight_checks", lambda *_, **__: None)
    monkeypatch.setattr(units, "active_roles", list)
    monkeypatch.setattr(units, "require_readable_installation", lambda: None)
    monkeypatch.setattr(packages, "install_missing", steps.extend)
    monkeypatch.setattr(packages, "install_packages", lambda names: steps.extend(names) or True)
    monkeypatch.setattr(installation, "install_binary", lambda: steps.append("binary"))
    monkeypatch.setattr(installation, "install_support_files", lambda: None)

    def choose(name):
        for module in (install, installation, packages, preflight):
            monkeypatch.setattr(module, "own_system", lambda: system(name))
        return steps

    return choose


def run_install(*arguments):
    return CliRunner().invoke(install.install, arguments, catch_exceptions=False, standalone_mode=False)


def test_new_worker_on_an_old_release_is_refused_before_any_change(steps_on):
    steps = steps_on("Ubuntu 22")
    for start in (lambda: installation.prepare_for(units.ROLES, "join", "h1"), lambda: run_install("--role=worker")):
        with pytest.raises(Failure, match=r"Ubuntu 22\.04\.4 LTS is too old for a worker.*Podman 4\.3") as refused:
            start()
        assert (refused.value.exit_code, steps) == (CHECK_FAILED, [])
        assert "Ubuntu 24.04 or later" in refused.value.hint


@pytest.mark.parametrize("arguments", [["--role=master"], []])
def test_old_release_can_be_a_master(steps_on, arguments):
    steps = steps_on("Ubuntu 22")
    assert ("too old for a worker" in run_install(*arguments).output) == (not arguments)
    assert steps == ["master", "binary"]


def test_existing_worker_on_an_old_release_is_upgraded(steps_on, tmp_path):
    steps = steps_on("Ubuntu 22")
    (tmp_path / "pki").mkdir()
    run_install("--role=worker")
    assert steps == ["worker", "binary"]


@pytest.mark.parametrize(("name", "package"), [("Ubuntu 22", "git"), ("Rocky Linux 9", "git-core")])
def test_git_unit_installs_the_package_of_the_distribution(steps_on, monkeypatch, name, package):
    steps = steps_on(name)
    monkeypatch.setattr(packages, "can_install", lambda: True)
    run_install("--git-only")
    assert steps == [package]


def test_promotion_of_a_worker_leaves_git_to_the_unit(steps_on, monkeypatch):
    steps = steps_on("Ubuntu 24")
    monkeypatch.setattr(units, "active_roles", lambda: ["worker"])
    installation.prepare_for(["master"], "join", "h1")
    assert not steps


@pytest.mark.parametrize(("name", "package"), [("Alpine", "haproxy"), ("Ubuntu 22", "haproxy"), ("Alpine", "git")])
def test_package_unit_does_not_retry_what_cannot_succeed(steps_on, name, package):
    steps = steps_on(name)
    with pytest.raises(Failure) as refused:
        run_install(f"--{package}-only")
    unit = (ROOT / f"systemd/orchestr8-install-{package}.service").read_text()
    assert str(refused.value.exit_code) in unit.partition("RestartPreventExitStatus=")[2].splitlines()[0].split()
    assert not steps


@pytest.mark.parametrize(("name", "is_linked"), [("Rocky Linux 9", True), ("Fedora", False), ("Ubuntu 24", False)])
def test_command_is_linked_where_sudo_would_not_find_it(steps_on, monkeypatch, tmp_path, name, is_linked):
    steps_on(name)
    monkeypatch.setattr(versions, "SUDO_COMMAND", link := tmp_path / "orchestr8")
    for _ in range(2):
        installation.link_for_sudo()
    assert (link.is_symlink() and link.readlink() == versions.COMMAND) == is_linked


@pytest.mark.parametrize(("has_selinux", "prefix"), [(False, ""), (True, "/usr/bin/env ")])
def test_under_selinux_the_roles_start_from_a_program_with_the_label_of_one(monkeypatch, tmp_path, has_selinux, prefix):
    monkeypatch.setattr(units.tree, "running_tree", lambda: tmp_path)
    monkeypatch.setattr(units, "_SELINUX", tmp_path if has_selinux else tmp_path / "missing")
    monkeypatch.setattr(units, "_lacks_landlock", lambda: False)
    units.install_units(tmp_path)
    for role in units.ROLES:
        unit = (tmp_path / f"orchestr8-{role}.service").read_text()
        assert f"\nExecStart={prefix}/usr/local/bin/orchestr8 {role}\n" in unit
