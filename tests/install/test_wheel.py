"""Tests of the wheel that `pip install .` builds: its command, its units, and a cluster on the newest libraries."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.cluster.lab import Lab

ROOT = Path(__file__).resolve().parents[2]
NEWEST_LIBRARIES = ROOT / ".tmp/newest-libraries"
UNITS = ("orchestr8-master.service", "orchestr8-worker.service")
INSTALL = """
import sys
sys.path.insert(0, sys.argv.pop(1))
from orchestr8.__main__ import main
main()
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "wheel", "-q", "--no-deps"]
    subprocess.run([*command, "--no-build-isolation", "-w", str(directory), str(ROOT)], check=True, timeout=300)
    (path,) = directory.glob("orchestr8-*.whl")
    return path


def test_the_wheel_has_the_command_and_no_tests(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
        (entry_points,) = (archive.read(name).decode() for name in names if name.endswith("entry_points.txt"))
    assert "orchestr8 = orchestr8.__main__:main" in entry_points
    tops = {name.partition("/")[0] for name in names}
    assert [top for top in tops if not top.endswith(".dist-info")] == ["orchestr8"]


def test_the_wheel_has_every_file_of_the_dashboard(wheel: Path) -> None:
    files = {str(each.relative_to(ROOT)) for each in (ROOT / "orchestr8/dashboard").rglob("*.*")}
    with zipfile.ZipFile(wheel) as archive:
        assert files and files <= set(archive.namelist())


def test_install_from_the_wheel_finds_its_unit_files(wheel: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(tmp_path / "installed")
    command = [
        sys.executable,
        "-c",
        INSTALL,
        str(tmp_path / "installed"),
        "install",
        "--unit-dir",
        str(tmp_path / "units"),
    ]
    subprocess.run(command, check=True, cwd=tmp_path, timeout=60)
    for unit in UNITS:
        placed = (tmp_path / "units" / unit).read_text()
        assert (tmp_path / "installed" / "orchestr8" / "systemd" / unit).read_text() == (
            ROOT / "systemd" / unit
        ).read_text()
        assert "Type=notify" in placed


@pytest.mark.slow
def test_example_runs_on_the_newest_libraries_without_installing_units(wheel: Path) -> None:
    """The host does not run systemd, and the virtual environment is in a directory that a master could not read."""
    assert NEWEST_LIBRARIES.is_dir(), "run `make newest-libraries`"
    with Lab(hosts=["h1"]) as lab:
        host, environment = lab["h1"], lab.directory / "closed" / "venv"
        environment.parent.mkdir(mode=0o700)
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(environment)], check=True)
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", f"--python={environment}/bin/python"]
        options = ["--quiet", "--no-compile", "--no-index", f"--find-links={NEWEST_LIBRARIES}"]
        subprocess.run([*pip, "install", *options, str(wheel)], check=True, timeout=900)
        program = str(environment / "bin" / "orchestr8")
        refused = host.run([program, "install"], check=False, timeout_seconds=300)
        assert refused.returncode == 1
        assert f"{program} is inside {environment.parent}" in refused.stderr
        running = host.popen([program, "up"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        assert running.stdout is not None
        with running.stdout as output:
            assert any("is ready" in line for line in output)
            example = host.run([program, "example"]).stdout
            applied = host.run([program, "apply", "-f", "-", "--wait"], input=example, timeout_seconds=600)
            assert "rolled out: 3 of 3 available" in applied.stdout
            assert "orchestr8" not in host.run(["ls", "/etc/systemd/system"]).stdout
            host.power_off()
