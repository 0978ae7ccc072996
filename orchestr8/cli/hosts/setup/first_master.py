"""The options of `master init`, and whether it can resume an earlier `up` or `master init` on this host."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

import click
import trio

from orchestr8 import config
from orchestr8.cli.hosts.setup import adoption, setup_marker
from orchestr8.cli.output.failures import Failure
from orchestr8.outbound.drill import load_drill
from orchestr8.pki import files
from orchestr8.raft.files.disk import IDENTITY
from orchestr8.util.names import host_name

ADDRESS_REQUIRED = "specify --address, the IP address at which other hosts reach this one"


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterOptions:
    """The options for both a new and a restored cluster. ``file`` has the settings, and ``directory`` the state."""

    name: str | None
    address: str | None
    public_address: str | None
    also_worker: bool
    starts: bool
    open_ports: bool | None
    with_tokens: bool
    file: Path
    directory: Path
    has_custom_directory: bool
    kubeconfig: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierSetup:
    """The master that a state directory already contains. ``name`` and ``address`` are "" until chosen."""

    has_ca: bool = False
    name: str = ""
    address: str = ""
    members: frozenset[str] = frozenset()
    has_run: bool = False
    unfinished_command: str = ""
    is_from_up: bool = False
    is_from_join: bool = False
    uses_default_paths: bool = True
    lacks_worker: bool = False

    @property
    def has_worker(self) -> bool:
        """Return whether the host is meant to run pods. If so, its worker is kept even without --worker."""
        return self.is_from_up or self.unfinished_command == setup_marker.INIT_WITH_WORKER

    def is_resumable(self, *, starts: bool, also_worker: bool) -> bool:
        """Return whether `master init` has work left to do."""
        if self.is_from_join:
            return False
        if self.is_from_up:
            return starts and self.uses_default_paths
        # Released versions left no record of an interrupted `master init --worker`, only a missing worker.
        return bool(self.unfinished_command) or (also_worker and self.lacks_worker)


def find_earlier_setup(file: Path, data_dir: Path) -> EarlierSetup:
    """Inspect a master's settings file and state directory. Raises ConfigError."""
    has_ca, command = files.load_authority(data_dir / "pki") is not None, setup_marker.unfinished_command(data_dir)
    if not (has_ca or command):
        return EarlierSetup()
    is_default = (file, data_dir) == (config.CONFIG_DIR / "master.toml", config.STATE_DIR / "master")
    settings = config.load_master(file) if file.exists() else config.load_master() if is_default else None
    settings = settings or config.MasterSettings()
    is_from_join = command == setup_marker.JOIN or (file.with_suffix(".d") / "10-join.toml").exists()
    is_from_up = not is_from_join and adoption.was_created_by_up(settings, data_dir)
    name_file = data_dir / "raft" / IDENTITY
    name = settings.master.name if settings.members else ""
    if name_file.exists():
        name = name_file.read_text().strip()
    elif is_from_up:
        name = adoption.node_name()
    return EarlierSetup(
        has_ca=has_ca,
        name=name,
        address=(adoption.saved_address("master") if is_from_up else "") or settings.master.address,
        members=frozenset(settings.members),
        has_run=name_file.exists(),
        unfinished_command=command,
        is_from_up=is_from_up,
        is_from_join=is_from_join,
        uses_default_paths=is_default,
        lacks_worker=is_default and files.load_identity(Path(config.load_worker().worker.data_dir) / "pki") is None,
    )


def refuse_drill_host() -> None:
    """Raise Failure if this host runs a drill, whose guards would also close a real cluster."""
    if load_drill() is not None:
        raise Failure("this host runs a drill", "end it first with: orchestr8 uninstall --all --force", 4)


def detect_address(preferred: str) -> str:
    """Return ``preferred`` if this host has that address, or else the address of its default route."""
    from orchestr8.worker.network import host_address

    address = trio.run(host_address.initial_node_ip, preferred, host_address.TEST_NET_IP)
    if ipaddress.ip_address(address).is_loopback:
        raise click.UsageError(ADDRESS_REQUIRED)
    return address


def choose_name(earlier: EarlierSetup, name: str | None, other_members: Collection[str]) -> str:
    """Return this master's name. Raises Failure if the options contradict the earlier setup."""
    if name and earlier.name and name != earlier.name:
        raise Failure(
            f"this master is already named {earlier.name}", f"omit --name, or use --name {quote(earlier.name)}", 4
        )
    if (earlier.has_run or earlier.is_from_up) and not earlier.members.issuperset(other_members):
        hint = "omit --member; other masters can use the join commands that this command prints"
        raise Failure("--member cannot add masters to a cluster that already exists", hint, 4)
    return name or earlier.name or host_name()
