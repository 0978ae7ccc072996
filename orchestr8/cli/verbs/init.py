"""The `master init` command, which sets up the first master of a new or restored cluster."""

from __future__ import annotations

import datetime as dt
import ipaddress
import json
import random
from pathlib import Path
from typing import TYPE_CHECKING

import click

from orchestr8.backup.restic.address import is_address
from orchestr8.cli.cluster import reporting_errors
from orchestr8.cli.display import suggested_commands
from orchestr8.cli.display.recovery_key import print_recovery_key
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import Failure, require_root, require_writable
from orchestr8.cli.host.local_master import kubeconfig_option, kubeconfig_path
from orchestr8.cli.host.public_address import public_address_option
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.verbs.join import (
    DROP_IN,
    add_worker_to_master,
    start_advice,
    start_option,
    wants_start,
    write_own_kubeconfig,
)
from orchestr8.release.tree import running_tree
from orchestr8.util.names import host_name, host_port
from orchestr8.util.trees import temporary_directory

if TYPE_CHECKING:
    from orchestr8.backup.new_cluster import NewCluster
    from orchestr8.backup.recovery_keys import RecoveryKey
    from orchestr8.cli.host.first_master import EarlierSetup
    from orchestr8.cli.host.restore_source import RestoreSource
    from orchestr8.config import MasterSettings

_ADDITIONAL_MASTERS = 2
_FIRST_WORKERS = 10
_ADDRESS_REQUIRED = "specify --address, the IP address at which other hosts reach this one"
_DROP_IN = "20-init.toml"
_RESTORE_DROP_IN = "20-restore.toml"
_WORKERS_MASTERS = "/etc/orchestr8/worker.d/20-masters.toml"  # overrides the drop-in that `orchestr8 join` wrote


@click.command(
    epilog="""\b
Examples (as root):
  ./orchestr8 master init                                # Start a cluster and print join commands
  ./orchestr8 master init --worker                       # Also run pods on this host
  ./orchestr8 master init --address 10.0.0.1 --no-start  # Set up without starting, to edit settings

After a failure, repeat the command to resume. After `orchestr8 up`, the command adopts that cluster with its
pods and volumes.
"""
)
@click.option("--name", metavar="NAME", help="Name of this master; default: the host name.")
@click.option(
    "--address",
    metavar="IP",
    help="IP address at which other hosts reach this one; default: the address of the default route.",
)
@public_address_option
@click.option("--worker", "also_worker", is_flag=True, help="Run pods on this host too.")
@start_option
@click.option("--no-tokens", is_flag=True, help="Do not create join tokens for other hosts.")
@click.option(
    "--member", "members", multiple=True, metavar="NAME=HOST:PORT", help="Name and address of each other master."
)
@click.option(
    "--data-dir", type=click.Path(path_type=Path), help="State directory; default: /var/lib/orchestr8/master."
)
@click.option("--config", type=click.Path(path_type=Path), help="File to write; default: /etc/orchestr8/master.toml.")
@kubeconfig_option
@click.option(
    "--restore",
    metavar="FILE|URL",
    help="Restore the cluster from this backup or backup target when no master is left.",
)
@click.option("--with-volumes", is_flag=True, help="With --restore, also restore the volumes from the backup target.")
@click.option(
    "--target-keys",
    type=click.Path(path_type=Path, exists=True),
    metavar="PATH",
    help="Keys for --restore URL: a file of NAME=VALUE lines, or a directory with a file for each key; default: "
    "the AWS_* environment variables.",
)
@click.option("--recovery-key", metavar="KEY", help="Recovery key for --restore; default: this host's key, or prompt.")
@click.option(
    "--recovery-key-file",
    type=read_text,
    metavar="FILE",
    help="File with the recovery key for --restore.",
)
@click.option("--force", is_flag=True, help="With --restore, move existing data aside.")
def init(
    name: str | None,
    address: str | None,
    public_address: str | None,
    also_worker: bool,
    start: bool | None,
    no_tokens: bool,
    members: tuple[str, ...],
    data_dir: Path | None,
    config: Path | None,
    kubeconfig: str | None,
    restore: str | None,
    with_volumes: bool,
    target_keys: Path | None,
    recovery_key: str | None,
    recovery_key_file: str | None,
    force: bool,
) -> None:
    """Set up the first master of a cluster.

    This creates the CA, the configuration, a kubeconfig and join tokens for other hosts. With --restore, the cluster is
    restored from a backup and keeps its CA, objects and names. This host is then the only master until the others
    rejoin.
    """
    if restore is None and (with_volumes or target_keys):
        raise click.UsageError("--with-volumes and --target-keys need --restore")
    if restore is not None and not is_address(restore) and not Path(restore).is_file():
        raise click.UsageError(f"--restore: the file {restore!r} does not exist; for a directory, write file:///path")
    with reporting_errors(api_hints=False):
        from orchestr8 import config as configuration
        from orchestr8.cli.host import adoption, first_master, installation, setup_marker
        from orchestr8.cli.verbs.token import member_line

        file = config or configuration.CONFIG_DIR / "master.toml"
        # Use the settings of an existing file, or else the defaults.
        existing = configuration.load_master(file) if file.exists() else configuration.MasterSettings()
        directory = data_dir or Path(existing.master.data_dir)
        if restore is not None:
            from orchestr8.cli.host.restore_source import RestoreSource

            require_writable(file.parent, directory)
            if members:
                raise click.UsageError(
                    "--member cannot be combined with --restore, which takes the members from the backup"
                )
            if start or also_worker:
                raise click.UsageError("--restore cannot be combined with --start or --worker")
            host, key_text = name or host_name(), recovery_key_file or recovery_key
            source = RestoreSource(restore, target_keys, with_volumes=with_volumes)
            done = restore_cluster(
                source, host, public_address or address, directory, file, key_text=key_text, force=force
            )
            write_own_kubeconfig(configuration.load_master(file), kubeconfig_path(kubeconfig))
            print_restored(done, host, file)
            source.print_volume_advice()
            return
        if members and also_worker:
            raise click.UsageError("--worker needs a quorum: omit --member; other masters can join without it")
        starts = wants_start(start, both_roles=also_worker, has_custom_paths=bool(data_dir or config))
        if starts:
            require_root("master init")
        require_writable(file.parent, directory)
        if not (address or public_address or starts):
            raise click.UsageError(_ADDRESS_REQUIRED)
        others = _parse_members(members)
        earlier = first_master.find_earlier_setup(file, directory)
        _require_resumable(earlier, directory, starts=starts, also_worker=also_worker)
        host = first_master.choose_name(earlier, name, others)
        also_worker = also_worker or (starts and earlier.has_worker)
        if starts:
            installation.prepare_for(["master", "worker"] if also_worker else ["master"], "master init", host, data_dir)
        own = public_address or address or _detect_address(earlier.address)
        if earlier.is_from_up:
            echo("adopting the cluster of `orchestr8 up` with its pods and volumes")
            adoption.keep_settings()
            existing = configuration.load_master()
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
            write_own_kubeconfig(settings, kubeconfig_path(kubeconfig))
            for member in others:
                echo(
                    f"\nOn {member} (valid once, for one hour, while this master is running):\n  "
                    f"{member_line(member, None, file)}"
                )
            if starts:
                if earlier.has_worker:
                    adoption.stop_up()
                with_tokens = not (no_tokens or others)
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
                echo(f"Add a worker:   orchestr8 token create --address {settings.members[host]}")
        finally:
            print_recovery_key(key.text())
        setup_marker.finish(directory)


def _require_resumable(earlier: EarlierSetup, directory: Path, *, starts: bool, also_worker: bool) -> None:
    """Raise Failure if the state directory holds a master that is already completely set up."""
    from orchestr8.cli.host import units

    if not earlier.has_ca or earlier.is_resumable(starts=starts, also_worker=also_worker):
        return
    hint = f"run it: {start_advice('master')}"
    if earlier.is_from_up:
        command = suggested_commands.as_root(suggested_commands.program())
        hint = f"run it: {command} up; to add hosts meanwhile: orchestr8 token create"
        if earlier.uses_default_paths and units.is_systemd_running():
            hint = f"to adopt this cluster of `orchestr8 up`: {command} master init --worker"
    elif "master" in units.active_roles():
        hint = "it is running: orchestr8 status; to add hosts: orchestr8 token create"
    raise Failure(f"this master is already set up: {directory}/pki contains a CA", hint, 4)


def _create_keys(directory: Path, *, has_ca: bool) -> RecoveryKey:
    """Create the CA and the recovery key, and return the latter. Existing keys are kept."""
    from orchestr8.backup import recovery_keys
    from orchestr8.pki import ca, files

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
    from orchestr8 import config
    from orchestr8.cli.host import adoption
    from orchestr8.pki import files
    from orchestr8.util.settings_sources import as_toml

    worker = {
        "name": adoption.node_name() or master_name,
        "masters": [master_address],
        "address": chosen_address or adoption.saved_address("worker") or None,
        "public_address": public_address,
    }
    text = as_toml("Written by `orchestr8 master init`.", {"worker": worker})
    files.write_private(config.CONFIG_DIR / "worker.d" / DROP_IN, text.encode(), mode=0o644)


def _detect_address(preferred: str) -> str:
    import trio

    from orchestr8.worker.network import host_address

    address = trio.run(host_address.initial_node_ip, preferred, host_address.TEST_NET_IP)
    if ipaddress.ip_address(address).is_loopback:
        raise click.UsageError(_ADDRESS_REQUIRED)
    return address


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
    from orchestr8.cli.host import access, roles
    from orchestr8.cli.verbs.token import create_token

    roles.start_master(settings, restart=restart)
    if also_worker:
        add_worker_to_master(settings.master.name, chosen_address, public_address, restart=restart)
        echo("\nDeploy an example application:\n  orchestr8 example | orchestr8 apply -f - --wait")
    if not with_tokens:
        return
    join = suggested_commands.as_root(
        f"{'./' if running_tree() else ''}orchestr8 join {settings.members[settings.master.name]}"
    )
    start, as_master = "" if running_tree() else " --start", "--master --worker" if also_worker else "--master"
    with access.as_administrator(settings) as cluster:
        for_masters, _ = create_token(cluster, "master", uses=_ADDITIONAL_MASTERS, ttl="1h")
        for_workers, _ = create_token(cluster, "worker", uses=_FIRST_WORKERS, ttl="1h")
    echo(f"\nOn each additional master, one at a time (up to {_ADDITIONAL_MASTERS}, within an hour):")
    click.echo(f"  {join} {for_masters.text()} {as_master}{start}")
    echo(f"On each worker (up to {_FIRST_WORKERS}, within an hour):")
    click.echo(f"  {join} {for_workers.text()}{start}")
    echo("Later:  orchestr8 token create [--role master]\nTo revoke a token:  orchestr8 token delete TOKEN")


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
    from orchestr8 import config

    with temporary_directory() as directory:
        trial = directory / file.name
        trial.write_text(text, encoding="utf-8")
        config.load_master(trial)


def _write_settings(file: Path, text: str) -> tuple[MasterSettings, bool]:
    """Write the settings, as a drop-in if the file exists. Return the merged settings and whether they changed."""
    from orchestr8 import config
    from orchestr8.pki import files

    drop_in = file.with_suffix(".d") / _DROP_IN
    latest = drop_in if drop_in.exists() else file
    is_changed = not file.exists() or latest.read_bytes() != text.encode()
    if is_changed:
        target = drop_in if file.exists() else file
        files.write_private(target, text.encode(), mode=0o644)
        echo(f"settings written to {target}")
    return config.load_master(file), is_changed


def restore_cluster(
    source: RestoreSource,
    name: str,
    address: str | None,
    directory: Path,
    config_file: Path,
    *,
    key_text: str | None,
    force: bool,
) -> NewCluster:
    """Set up this host from a backup and write its settings. ``address`` defaults to the one in the backup."""
    import trio

    from orchestr8.backup import new_cluster
    from orchestr8.master.state.lock import exclusive_state

    if not force and new_cluster.holds_data(directory):
        raise Failure(f"{directory} already contains a master's data", "add --force to move it aside and continue", 4)
    keys = _recovery_keys(key_text, directory)
    at = host_port(address, 7443) if address is not None else None
    now, rng = dt.datetime.now(dt.UTC), random.SystemRandom()

    async def restore(file: Path) -> NewCluster:
        return await new_cluster.restore_into_new_cluster(
            file, keys, directory, name, at, force=force, now=now, rng=rng, adjust=source.adjust
        )

    # A running master would keep writing to the directories that are moved aside.
    with source.archive(keys) as file, exclusive_state(directory):
        done = trio.run(restore, file)
    _write_restored_settings(config_file, name, done, directory)
    return done


def print_restored(done: NewCluster, name: str, config_file: Path) -> None:
    """Print the result of the restore and the next steps."""
    from orchestr8.cli.verbs.token import member_line

    verified = done.verified
    made_at = verified.header.made_at
    echo(
        f"restored to {made_at:%Y-%m-%d %H:%M:%S} UTC: {verified.objects} objects and the cluster CA. Later changes "
        "are lost."
    )
    if done.aside is not None:
        echo(f"the previous data was moved to {done.aside}; delete it once the cluster works")
    echo(
        f"\nRun it:  {start_advice('master')}    "
        f"(or: {suggested_commands.as_root(f'{suggested_commands.program()} master')})"
    )
    for other in done.members:
        if other != name:
            echo(
                f"\nOn {other}: if it still has its data, start it and it rejoins automatically. Otherwise run "
                f"(valid once, for one hour):\n  {member_line(other, None, config_file)}"
            )
    echo("\nWorkers reconnect automatically if a master kept its address. Otherwise run on each worker:")
    echo(f"  printf '[worker]\\nmasters = [\"%s\"]\\n' {done.members[name]} > {_WORKERS_MASTERS}")
    echo("  systemctl restart orchestr8-worker  # its pods keep running")


def _recovery_keys(text: str | None, directory: Path) -> tuple[RecoveryKey, ...]:
    from orchestr8.backup import recovery_keys

    local_keys = recovery_keys.load(directory / "pki")
    if text is None and not local_keys:
        text = click.prompt("Recovery key", hide_input=True, err=True)
    return ((recovery_keys.parse(text),) if text is not None else ()) + local_keys


def _write_restored_settings(config_file: Path, name: str, done: NewCluster, directory: Path) -> None:
    """Write the settings of the restored master.

    If a settings file exists, write a drop-in, which preserves the other settings and overrides the drop-in from
    `orchestr8 join`.
    """
    from orchestr8.pki import files

    drop_in_dir = config_file.with_suffix(".d")
    targets = [drop_in_dir / _RESTORE_DROP_IN] if config_file.exists() or drop_in_dir.is_dir() else []
    targets += [] if config_file.exists() else [config_file]
    lines = ["# Written by `orchestr8 master init --restore`.", "[master]", f"name = {json.dumps(name)}"]
    lines += [f"address = {json.dumps(done.members[name].rpartition(':')[0].strip('[]'))}"]
    lines += [f"data_dir = {json.dumps(str(directory))}", "", "[members]"]
    lines += [f"{json.dumps(other)} = {json.dumps(at)}" for other, at in done.members.items()]
    lines += ["", "[network]"]
    lines += [f"{key} = {json.dumps(value)}" for key, value in done.verified.contents.network.items()]
    for target in targets:
        files.write_private(target, ("\n".join(lines) + "\n").encode(), mode=0o644)
        echo(f"settings written to {target}")
