"""The parts of the VM tests, as `make test-vm ONLY=` names them."""

from __future__ import annotations

from tests.support.vm.platforms import PLATFORMS

# Each lane installs its own Debian 13 cluster. The order within a lane matters only for uninstall.
LANES = (
    ("main_job", "power", "slow_host", "confinement", "resources", "uninstall"),
    (*PLATFORMS, "network", "storage", "nfs"),
)
# These stand in for other systems. They need images of their own, and run only on request.
VARIANTS = ("ufw", "firewalld", "lxc", "minimal_kernel")
# These fill the disk of their own Debian 12 host and reboot it several times, so they also run only on request.
ON_DEBIAN12 = ("full_disk",)
# The parts that keep more than one VM busy throughout. Each emulated VM needs a core of its own.
HOSTS = {"ufw": 2, "firewalld": 2}
# These take hours and keep two cores busy, so they also run only on request. The name "replicated" selects them all.
REPLICATED = {
    "replicated_operations": ("upgrade", "operations", "planned_work", "hosts"),
    "replicated_faults": ("power_cuts", "failover", "partitions", "crashes", "delays", "ledger"),
    "replicated_disks": ("disks", "rebuilds", "rewinds"),
    "replicated_load": ("load",),
}
DEFAULT = tuple(part for lane in LANES for part in lane)
ALL = (*DEFAULT, *VARIANTS, *ON_DEBIAN12, *REPLICATED)


def choose(only: str) -> list[str]:
    """Return the parts in a comma-separated list, or exit with a message if one is unknown."""
    names = only.split(",") if only else DEFAULT
    chosen = [part for name in names for part in (REPLICATED if name == "replicated" else [name])]
    if unknown := [part for part in chosen if part not in ALL]:
        raise SystemExit(f"ONLY: there is no part {unknown[0]!r}; choose from {', '.join(ALL)}, replicated")
    return chosen


def paths_of(part: str) -> list[str]:
    if part in PLATFORMS:
        return [f"tests/vm/test_platforms.py::test_a_restricted_pod_answers_behind_a_service[{part}]"]
    if part in REPLICATED:
        return [f"tests/vm/replicated/test_{name}.py" for name in REPLICATED[part]]
    return [f"tests/vm/test_{part}.py"]
