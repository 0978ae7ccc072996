"""Compare command startup of the binary and a virtual environment: ``python -m tests.bench.release [--quick]``.

The virtual environment is created as a user would, from this Python, the wheel and constraints.txt. The variants run in
alternating rounds. The CPU time covers the whole command, including shell wrappers. `get pods` calls a small server in
this process.
"""

from __future__ import annotations

import argparse
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from bundle import binary
from orchestr8.release import file
from orchestr8.release.versions import Versions
from tests.bench import machine
from tests.bench.figures import Figure, Series
from tests.bench.run import Run
from tests.install import dist
from tests.support.cli import api_server
from tests.support.cli.fixtures import write_kubeconfig

_TARGET = 1.1  # relative to the virtual environment
_COMMANDS = ("--version", "get pods", "master --help")
_PEER = "virtual environment"


def measure(directory: Path, rounds: int) -> list[Figure]:
    versions = Versions(directory / "lib", directory / "bin/orchestr8")
    versions.place(file.load(dist.built(), [dist.key().public_key()]))
    versions.switch(dist.version())
    ways = {_PEER: _virtual_environment(directory), "installed": versions.command, "not installed": dist.built()}
    api = api_server.ApiServer()
    for number in range(20):
        api.put(f"/api/v1/namespaces/default/pods/web-{number}", {"kind": "Pod", "metadata": {"name": f"web-{number}"}})
    figures = []
    with api_server.serving(api) as address:
        environment = {"PATH": "/usr/bin:/bin", "HOME": str(directory), "XDG_CACHE_HOME": str(directory / "cache")}
        environment["KUBECONFIG"] = str(write_kubeconfig(directory / "config", [address]))
        first = _processor_ms([dist.built(), "--version"], environment)
        for command in _COMMANDS:
            turns = [
                {way: _processor_ms([program, *command.split()], environment) for way, program in ways.items()}
                for _ in range(1 + rounds)
            ][1:]  # the first round warms the caches
            peer = Series(_PEER, [turn[_PEER] for turn in turns])
            for way in ("installed", "not installed"):
                name = f"`orchestr8 {command}`, the file {way}: processor time"
                target = _TARGET * statistics.median(peer.values)
                figures.append(Figure(name, "ms", [turn[way] for turn in turns], target, peer=peer))
    return [*figures, Figure("the first run of the file, which unpacks it: processor time", "s", [first / 1000])]


def _virtual_environment(directory: Path) -> Path:
    subprocess.run([sys.executable, "-m", "venv", directory / "venv"], check=True)
    wheel = binary.build_wheel(directory / "wheel")
    libraries = ["--no-index", "--find-links", machine.ROOT / ".tmp/pinned-libraries"]
    subprocess.run([directory / "venv/bin/pip", "install", "-q", *libraries, wheel], check=True)
    return directory / "venv/bin/orchestr8"


def _processor_ms(command: list[str | Path], environment: dict[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 1000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.release", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-release.json")
    parser.add_argument("--quick", action="store_true", help="few repetitions: to see that all of it works")
    options = parser.parse_args()
    run = Run("tests.bench.release", ["start"])
    with tempfile.TemporaryDirectory() as directory:
        run.part("start", lambda: measure(Path(directory), 3 if options.quick else 41))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
