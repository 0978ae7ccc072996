"""The parts into which the tests are divided.

This module needs only the standard library, because the GitHub workflow imports it before any setup.
"""

from __future__ import annotations

import enum
import platform
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from tests.vm import parts as vm

# A part's load is its share of the machine, in thirds of a core. Tests on real hosts mostly wait, but more than three
# such parts on two cores would only make each test poll for longer.
LOAD_PER_CORE = 3
USUAL_LOAD = 2
_WHOLE_MACHINE = 1000

_PYTEST = (".venv/bin/pytest", "-q", "-pno:cacheprovider")
_PROGRAMS = ("packages", "test-packages")


class Scope(enum.IntEnum):
    """How thoroughly a part runs. A result also counts for the smaller scopes."""

    QUICK = 1  # without the slow tests, and with few seeds
    SLOW = 2  # all tests, with the fixed seeds
    FULL = 3  # all tests, with a fresh seed


@dataclass(frozen=True)
class Part:
    """One process of a run: a Makefile target with its variables (``make``), or pytest on ``tests``.

    ``minutes`` is its approximate time on two slow cores, with its slow tests. ``setup`` holds the arguments of the
    `make` that runs first, and ``slow_setup`` those that only the slow tests need. For a Makefile target, ``tests``
    are the tests and programs that it starts; if it names none, it depends on every file.
    """

    name: str
    minutes: int
    make: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    marker: str = ""
    options: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    setup: tuple[str, ...] = _PROGRAMS
    slow_setup: tuple[str, ...] = ()
    load: int = USUAL_LOAD
    niceness: int = 0
    may_be_empty: bool = False
    scope: Scope = Scope.SLOW
    seed: int = 0

    def command(self, results: str) -> list[str]:
        if self.make:
            return ["make", *self.make]
        reports = (f"--junitxml={results}/{self.name}.xml", f"--cpu-report={results}/{self.name}.cpu.json")
        ignored = (f"--ignore={path}" for path in self.ignored)
        return [*_PYTEST, *reports, *self.options, "-m", self.marker, *ignored, *self.tests]

    def contains(self, file: str) -> bool:
        return is_below(file, self.tests) and not is_below(file, self.ignored)

    def with_environment(self, **variables: str) -> Part:
        return replace(self, environment={**self.environment, **variables})

    def quick(self) -> Part:
        """Return the part without its slow tests, and with fewer seeds."""
        load = min(self.load, USUAL_LOAD)
        fewer = self.with_environment(**_FEW_SEEDS)
        return replace(fewer, options=("--omit-slow",), slow_setup=(), load=load, scope=Scope.QUICK)

    def with_seed(self, seed: int) -> Part:
        return replace(self.with_environment(O8_SEED=str(seed)), seed=seed, scope=Scope.FULL if seed else Scope.SLOW)


def is_below(file: str, paths: tuple[str, ...]) -> bool:
    return any(file == path or file.startswith(f"{path}/") for path in paths)


def _cluster(*directories: str) -> tuple[str, ...]:
    return tuple(f"tests/cluster/{each}" for each in directories)


def _simulation(name: str, path: str, ignored: tuple[str, ...] = ()) -> Part:
    """The simulations get most of their CPU time after the other parts have ended, so each core needs one."""
    return Part(name, 45, tests=(path,), ignored=ignored, setup=("venv", "packages"), load=0, niceness=19)


def _vm(name: str, minutes: int, *parts: str, load: int = LOAD_PER_CORE) -> Part:
    only = f"ONLY={','.join(parts)}"
    files = (path.partition("::")[0] for part in parts for path in vm.paths_of(part))
    tests = ("tests/vm/__main__.py", *files)
    return Part(f"vm-{name}", minutes, make=("test-vm", only), tests=tests, setup=("vm-images", only), load=load)


def _podman(version: str) -> Part:
    chosen = f"PODMAN={version}"
    make, setup = ("test-podman", chosen), ("podman-packages", chosen)
    return Part(f"podman-{version}", 5, make=make, tests=_cluster("runtime"), setup=setup)


def _debian(release: str) -> Part:
    make = ("test-debian", f"RELEASE={release}")
    return Part(f"debian-{release}", 25, make=make, setup=("debian-packages",), load=2 * LOAD_PER_CORE)


_FEW_SEEDS = {"O8_SEEDS": "60", "O8_STORE_SEEDS": "16", "O8_CLUSTER_SEEDS": "2"}
_OWN_CLUSTERS = _cluster("data", "faults", "network", "plugins", "raft", "runtime")
_PROCEDURES = "tests/simulation/procedures"
_REPLICATED_MINUTES = {"replicated_faults": 90, "replicated_load": 80}
_ONE_MASTER = "not three_masters"
_OTHER_DEBIAN = "bookworm" if platform.freedesktop_os_release().get("VERSION_CODENAME") == "trixie" else "trixie"

CHECK = Part("check", 3, make=("check",), setup=("check-packages",))
UNIT = Part("unit", 6, make=("test-unit", "SLOW=1"), setup=("venv",), load=4)
DEMO = Part("demo", 2, tests=("tests/demo",), setup=("venv", "packages"))
SIMULATIONS = (
    _simulation("simulation", "tests/simulation", ignored=(_PROCEDURES,)),
    _simulation("procedures", _PROCEDURES),
)
# The longest parts come first, so that all end at about the same time. The parts that are bound by the CPU have a
# lower priority. Only the simulations have no deadlines in real time, so only they can have the lowest. The fault
# tests have the highest, because they count elections, and a master that waits a second for the CPU causes one.
SYSTEM = (
    *SIMULATIONS,
    Part("integration", 30, tests=("tests/integration",), slow_setup=("dump-servers",), niceness=5),
    Part(
        "cluster",
        45,
        tests=("tests/cluster",),
        ignored=(*_OWN_CLUSTERS, *_cluster("clients", "dashboard")),
        marker=_ONE_MASTER,
    ),
    Part(
        "install",
        80,
        tests=("tests/install",),
        setup=(*_PROGRAMS, "install-packages"),
        slow_setup=("previous-root", "newest-libraries"),
        load=4,  # its slow tests send requests at a fixed rate, which overwhelms hosts that are short of CPU time
    ),
    Part(
        "fleet",
        100,
        tests=("tests/fleet",),
        setup=(*_PROGRAMS, "fleet-packages"),
        slow_setup=("whole-fleet-packages",),
        load=4,  # it builds real projects
    ),
    Part("masters", 20, tests=("tests/cluster",), ignored=_OWN_CLUSTERS, marker="three_masters"),
    Part("data", 30, tests=_cluster("data"), slow_setup=(".tmp/django", "starter-projects")),
    Part("faults", 20, tests=_cluster("faults", "raft", "runtime"), niceness=-8),
    Part("clients", 15, tests=_cluster("clients"), marker=_ONE_MASTER),
    Part("dashboard", 15, tests=_cluster("dashboard"), marker=_ONE_MASTER),
    Part("plugins", 10, tests=_cluster("plugins")),
    Part("kubernetes", 10, tests=("tests/kubernetes",), niceness=5),
    Part("network", 10, tests=_cluster("network")),
    Part(
        "other-haproxy",  # the part `integration` runs the same tests with this machine's HAProxy
        5,
        tests=tuple(f"tests/integration/master/ingress/{each}" for each in ("classic", "gateway", "proxy")),
        environment={"O8_HAPROXY": _OTHER_DEBIAN},
        setup=(*_PROGRAMS, f".tmp/haproxy-{_OTHER_DEBIAN}"),
        niceness=5,
    ),
    Part("bench", 1, tests=("tests/bench",)),
)
PODMAN = (_podman("4.8.1"), _podman("5.8.2"))
DEBIAN = (_debian("bookworm"), _debian("trixie"))
VMS = (
    _vm("node", 45, *vm.LANES[0]),
    _vm("network", 60, *(part for part in vm.LANES[1] if part not in vm.PLATFORMS)),
    *(_vm(part, 25, part, load=vm.HOSTS.get(part, 1) * LOAD_PER_CORE) for part in (*vm.PLATFORMS, *vm.VARIANTS)),
    *(_vm(part, 30, part) for part in vm.ON_DEBIAN12),
    *(_vm(part, _REPLICATED_MINUTES.get(part, 50), part, load=_WHOLE_MACHINE) for part in vm.REPLICATED),
)
YEAR = Part(
    "year",
    10,
    make=("bench", "ONLY=year", "QUICK=1"),
    tests=("tests/bench/__main__.py",),
    setup=(*_PROGRAMS, "bench-packages", "install-packages"),
)
ALL = (CHECK, UNIT, DEMO, *SYSTEM, YEAR, *PODMAN, *DEBIAN, *VMS)
