"""The part of `master init` that creates a new cluster, or adopts that of `orchestr8 up`."""

from __future__ import annotations

import datetime as dt
import json
import random
from pathlib import Path
from shlex import quote

import click

from orchestr8 import config
from orchestr8.backup import recovery_keys
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.cli.hosts.firewall.ports import offer_to_open
from orchestr8.cli.hosts.local import access, installation, units
from orchestr8.cli.hosts.setup import adoption, first_master, roles, setup_marker
from orchestr8.cli.hosts.setup.enrollment import DROP_IN
from orchestr8.cli.hosts.setup.first_master import ADDRESS_REQUIRED, EarlierSetup, MasterOptions, detect_address
from orchestr8.cli.hosts.setup.host_setup import add_worker_to_master, start_advice, write_own_kubeconfig
from orchestr8.cli.hosts.setup.token import create_token, member_line
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.recovery_key import print_recovery_key
from orchestr8.cli.output.wrapping import echo
from orchestr8.config import MasterSettings
from orchestr8.pki import ca, files
from orchestr8.release.tree import running_tree
from orchestr8.util.names import host_port
from orchestr8.util.settings_sources import as_toml
from orchestr8.util.trees import temporary_directory

_ADDITIONAL_MASTERS = 2
_FIRST_WORKERS = 10
_DROP_IN = "20-init.toml"


def create_cluster(options: MasterOptions, existing: MasterSettings, members: tuple[str, ...]) -> None:
    """Set up the first master, or resume doing so. ``existing`` are the settings that this host already has."""
    address, public_address, starts = options.address, options.public_address, options.starts
    file, directory, also_worker = options.file, options.directory, options.also_worker
    data_dir = directory if options.has_custom_directory else None
    if not (address or public_address or starts):
        raise click.UsageError(ADDRESS_REQUIRED)
    others = _parse_members(members)
    earlier = first_master.find_earlier_setup(file, directory)
    _require_resumable(earlier, directory, starts=starts, also_worker=also_worker)
    host = first_master.choose_name(earlier, options.name, others)
    also_worker = also_worker or (starts and earlier.has_worker)
    wanted = ["master", "worker"] if also_worker else ["master"]
    if starts:
        installation.prepare_for(wanted, "master init", host, data_dir)
    own = public_address or address or detect_address(earlier.address)
    offer_to_open(wanted, address or own, consent=options.open_ports, starts=starts)
    if earlier.is_from_up:
        echo("adopting the cluster of `orchestr8 up` with its pods and volumes")
        adoption.keep_settings()
        existing = config.load_master()
    elif earlier.has_ca:
        echo(f"resuming the setup of master {host}")
    text = _master_toml(host, own, {host: host_port(own, existing.master.rpc_port), **others}, data_dir)
    _check_settings(file, text)
    setup_marker.begin(directory, setup_marker.INIT_WITH_WORKER if also_worker else setup_marker.INIT)
    if earlier.is_from_up:
        _write_adopted_worker_settings(host, host_port(own, existing.master.rpc_port), address, public_address)
    settings, is_changed = _write_settings(file, text)
    key = _create_keys(directory, has_ca=earlier.has_ca)
    try:
        write_own_kubeconfig(settings, options.kubeconfig)
        for member in others:
            echo(
                f"\nOn {member} (valid once, for one hour, while this master is running):\n  "
                f"{member_line(member, None, file)}"
            )
        if starts:
            if earlier.has_worker:
                adoption.stop_up()
            with_tokens = options.with_tokens and not others
            _start(
                settings,
                address,
                public_address,
                also_worker=also_worker,
                with_tokens=with_tokens,
                restart=is_changed,
            )
        else:
            foreground = suggested_commands.as_root(f"{suggested_commands.program()} master")
            echo(f"\nRun it:         {start_advice('master')}    (or: {foreground})")
            echo(f"Add a worker:   orchestr8 token create --address {quote(settings.members[host])}")
    finally:
        print_recovery_key(key.text())
    setup_marker.finish(directory)


def _require_resumable(earlier: EarlierSetup, directory: Path, *, starts: bool, also_worker: bool) -> None:
    """Raise Failure if the state directory holds a master that is already completely set up."""
    if earlier.has_ca and earlier.unfinished_command == setup_marker.RESTORE:
        raise Failure("a restore on this host is unfinished", "repeat the command with --restore", 4)
    if not earlier.has_ca or earlier.is_resumable(starts=starts, also_worker=also_worker):
        return
    hint = f"run it: {start_advice('master')}"
    if earlier.is_from_up:
        command = suggested_commands.as_root(suggested_commands.program())
        hint = f"run it: {command} up; to add hosts meanwhile: orchestr8 token create"
        if earlier.uses_default_paths and units.is_systemd_running():
            hint = f"to adopt this cluster of `orchestr8 up`: {command} master init --worker"
    elif "master" in units.active_roles():
        hint = "it is running (orchestr8 status); to add hosts: orchestr8 token create"
    raise Failure(f"this master is already set up: {directory}/pki contains a CA", hint, 4)


def _create_keys(directory: Path, *, has_ca: bool) -> RecoveryKey:
    """Create the CA and the recovery key, and return the latter. Existing keys are kept."""
    if not has_ca:
        files.save_authority(directory / "pki", ca.create(dt.datetime.now(dt.UTC)))
        echo(f"created the cluster CA in {directory}/pki")
    keys = recovery_keys.load(directory / "pki")
    if not keys:
        keys = (recovery_keys.new(random.SystemRandom()),)
        recovery_keys.save(directory / "pki", keys)
    return keys[0]


def _write_adopted_worker_settings(
    master_name: str, master_address: str, chosen_address: str | None, public_address: str | None
) -> None:
    """Write the settings that `join` would have written for the worker, which already has its certificate."""
    worker = {
        "name": adoption.node_name() or master_name,
        "masters": [master_address],
        "address": chosen_address or adoption.saved_address("worker") or None,
        "public_address": public_address,
    }
    text = as_toml("Written by `orchestr8 master init`.", {"worker": worker})
    files.write_private(config.CONFIG_DIR / "worker.d" / DROP_IN, text.encode(), mode=0o644)


def _start(
    settings: MasterSettings,
    chosen_address: str | None,
    public_address: str | None,
    *,
    also_worker: bool,
    with_tokens: bool,
    restart: bool,
) -> None:
    """Start the roles and print the join commands for other hosts."""
    roles.start_master(settings, restart=restart)
    if also_worker:
        add_worker_to_master(settings.master.name, chosen_address, public_address, restart=restart)
        echo("\nDeploy an example application:\n  orchestr8 example | orchestr8 apply -f - --wait")
    if not with_tokens:
        return
    join = suggested_commands.as_root(
        f"{'./' if running_tree() else ''}orchestr8 join {quote(settings.members[settings.master.name])}"
    )
    start, as_master = "" if running_tree() else " --start", "--master --worker" if also_worker else "--master"
    with access.as_administrator(settings) as cluster:
        for_masters, _ = create_token(cluster, "master", uses=_ADDITIONAL_MASTERS, ttl="1h")
        for_workers, _ = create_token(cluster, "worker", uses=_FIRST_WORKERS, ttl="1h")
    echo(f"\nOn each additional master, one at a time (up to {_ADDITIONAL_MASTERS}, within an hour):")
    click.echo(f"  {join} {for_masters.text()} {as_master}{start}")
    echo(f"On each worker (up to {_FIRST_WORKERS}, within an hour):")
    click.echo(f"  {join} {for_workers.text()}{start}")
    echo("Later:  orchestr8 token create  # for a master, add --role master")
    echo("To revoke a token:  orchestr8 token delete TOKEN")


def _parse_members(pairs: tuple[str, ...]) -> dict[str, str]:
    members = {}
    for pair in pairs:
        name, equals, address = pair.partition("=")
        if not equals:
            raise click.UsageError(f"--member {pair}: expected NAME=HOST:PORT")
        members[name] = address
    return members


def _master_toml(name: str, address: str, members: dict[str, str], data_dir: Path | None) -> str:
    """Return the contents of master.toml. JSON strings are valid TOML."""
    lines = ["[master]", f"name = {json.dumps(name)}", f"address = {json.dumps(address)}"]
    if data_dir is not None:
        lines.append(f"data_dir = {json.dumps(str(data_dir))}")
    lines += ["", "[members]", *(f"{json.dumps(member)} = {json.dumps(where)}" for member, where in members.items())]
    return "\n".join(lines) + "\n"


def _check_settings(file: Path, text: str) -> None:
    with temporary_directory() as directory:
        trial = directory / file.name
        trial.write_text(text, encoding="utf-8")
        config.load_master(trial)


def _write_settings(file: Path, text: str) -> tuple[MasterSettings, bool]:
    """Write the settings, as a drop-in if the file exists. Return the merged settings and whether they changed."""
    drop_in = file.with_suffix(".d") / _DROP_IN
    latest = drop_in if drop_in.exists() else file
    is_changed = not file.exists() or latest.read_bytes() != text.encode()
    if is_changed:
        target = drop_in if file.exists() else file
        files.write_private(target, text.encode(), mode=0o644)
        echo(f"settings written to {target}")
    return config.load_master(file), is_changed
