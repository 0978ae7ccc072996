"""Tests that the parts include every test, and that the map of areas covers every source file."""

from __future__ import annotations

import pytest

from tests.runner import parts, repository, selection, workflow
from tests.runner.areas import AREAS
from tests.runner.references import is_test
from tests.vm import parts as vm

CONTENTS = repository.read_tree().contents
FILES = list(CONTENTS)
TESTS = [file for file in FILES if is_test(file)]


def select(*changed):
    return selection.select(changed, CONTENTS)


def test_every_source_file_is_in_an_area():
    sources = [file for file in FILES if file.startswith(("orchestr8/", "bundle/", "systemd/"))]
    assert len(sources) > 1000
    assert [file for file in sources if not selection.areas_of(file)] == [], "add them to tests/runner/areas.py"


@pytest.mark.parametrize(
    "parent",
    ["", "api/", "cli/", "cli/applications/", "cli/data/", "cli/hosts/", "master/", "worker/", "worker/agent/"],
)
def test_no_pattern_hides_a_new_package(parent):
    assert selection.areas_of(f"orchestr8/{parent}new_package/module.py") == []


@pytest.mark.parametrize("name", AREAS)
def test_every_pattern_of_an_area_matches_a_file(name):
    for patterns, files in ((selection.source_patterns, FILES), (selection.test_patterns, TESTS)):
        assert [it for it in patterns(AREAS[name]) if not any(selection.matches(file, it) for file in files)] == []
    assert set(AREAS[name].vms.split()) <= {*vm.ALL, "replicated"}


def test_every_test_file_is_in_a_part():
    in_vms = {path.partition("::")[0] for part in vm.ALL for path in vm.paths_of(part)}
    assert in_vms == {file for file in TESTS if file.startswith("tests/vm/")}
    others = [file for file in TESTS if not file.startswith(("tests/vm/", "tests/unit/"))]
    assert [file for file in others if not any(part.contains(file) for part in parts.ALL)] == []
    assert sorted(each for part in parts.VMS for each in part.make[1].removeprefix("ONLY=").split(",")) == sorted(
        vm.ALL
    )


def test_a_test_that_needs_three_masters_is_not_dropped_by_every_part():
    for file in TESTS:
        containing = [part for part in parts.SYSTEM if part.contains(file)]
        assert {part.marker for part in containing} in (set(), {""}, {"three_masters", "not three_masters"}), file


def test_the_weekly_workflow_runs_every_part_within_the_limit_of_github():
    jobs = workflow.list_jobs("schedule")
    assert [job["arguments"] for job in jobs] == [f"test-all ONLY={part.name}" for part in parts.ALL]
    assert max(job["minutes"] for job in jobs) <= 360


def test_a_push_keeps_the_fixed_seeds():
    assert {job["arguments"].split()[0] for job in workflow.list_jobs("push")} == {"check", "test", "test-system"}


def test_a_source_file_selects_the_tests_and_vm_parts_of_its_areas():
    selected = select("orchestr8/worker/network/ipam.py")
    assert (selected.areas, selected.vms) == (["network"], ["network", "ufw", "firewalld"])
    assert "tests/cluster/network/test_sites.py" in selected.files
    assert [part.name for part in selected.narrow(parts.SYSTEM)] == ["integration", "cluster", "masters", "network"]


def test_the_proxy_is_tested_with_both_versions_of_haproxy():
    narrowed = select("orchestr8/master/ingress/proxy/hold.py").narrow(parts.SYSTEM)
    hold = "tests/integration/master/ingress/proxy/test_hold.py"
    assert [part.name for part in narrowed if hold in part.tests] == ["integration", "other-haproxy"]


@pytest.mark.parametrize(
    "file",
    ["orchestr8/util/clock.py", "orchestr8/new/module.py", pytest.param("tests/conftest.py", marks=pytest.mark.slow)],
)
def test_the_core_and_unknown_files_select_every_system_test(file):
    assert {each for each in TESTS if not each.startswith(("tests/vm/", "tests/unit/"))} <= set(select(file).files)


def test_documents_select_no_system_test():
    assert select("docs/guide/volumes.md", "CHANGELOG.md") == selection.Selection(["documents"], [], [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "user"),
    [
        ("tests/cluster/test_pods.py", "tests/cluster/test_pods.py"),
        ("tests/install/previous_root.py", "tests/install/test_from_previous.py"),  # imported
        ("tests/cluster/dashboard/conftest.py", "tests/cluster/dashboard/test_login.py"),
        ("tests/install/self_check.py", "tests/install/test_dist.py"),  # started by its name
        ("tests/cluster/faults/faults.c", "tests/cluster/faults/test_disk.py"),  # data of a helper
        ("tests/cluster/clients/chart/Chart.yaml", "tests/cluster/clients/test_helm.py"),  # in a directory of data
    ],
)
def test_a_file_of_the_tests_selects_the_tests_that_use_it(changed, user):
    selected = select(changed).files
    assert user in selected
    assert "tests/kubernetes/test_names.py" not in selected


@pytest.mark.slow
def test_a_vm_test_names_its_part_and_a_deleted_test_selects_nothing():
    selected = select("tests/vm/test_nfs.py", "tests/cluster/test_deleted.py")
    assert (selected.narrow(parts.SYSTEM), selected.vms) == ([], ["nfs"])
