"""The part of `master init` that restores a lost cluster.

Repeating the command is safe. While the state and the settings are being replaced, the setup marker allows it to start
again. Afterwards, the file ``restored-from`` names the backup, and the command only completes the later steps.
"""

from __future__ import annotations

import datetime as dt
import json
import random
from pathlib import Path
from shlex import quote

import click
import trio

from orchestr8 import config
from orchestr8.api.cluster.node import AWAITS_HOST
from orchestr8.backup import archive, new_cluster, recovery_keys
from orchestr8.backup.new_cluster import NewCluster
from orchestr8.cli.access.local_master import RESTORED_FROM
from orchestr8.cli.hosts.firewall.ports import offer_to_open
from orchestr8.cli.hosts.local import access, installation
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.hosts.setup import adoption, replaced_keys, roles, setup_marker
from orchestr8.cli.hosts.setup.first_master import MasterOptions, detect_address
from orchestr8.cli.hosts.setup.former_masters import reachable_masters
from orchestr8.cli.hosts.setup.host_setup import add_worker_to_master, start_advice, write_own_kubeconfig
from orchestr8.cli.hosts.setup.restore_source import RestoreSource
from orchestr8.cli.hosts.setup.restored_cluster import wait_until_serving
from orchestr8.cli.hosts.setup.token import create_token, member_line
from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.config import MasterSettings
from orchestr8.master.cluster_backups import recovery
from orchestr8.master.state import lock
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki import files
from orchestr8.raft.membership.members import INVITED
from orchestr8.release.tree import running_tree
from orchestr8.store.state import State
from orchestr8.util.names import host_name, host_port
from orchestr8.util.settings_sources import as_toml

RPC_PORT = 7443
_RESTORE_DROP_IN = "20-restore.toml"
_WORKERS_MASTERS = "/etc/orchestr8/worker.d/20-masters.toml"  # overrides the drop-in that `orchestr8 join` wrote


def restore_cluster(options: MasterOptions, source: RestoreSource, *, with_volumes: bool, force: bool) -> None:
    """Set up this host from a backup. If it gets a worker, wait until the cluster serves again."""
    directory, name = options.directory, options.name or host_name()
    record, is_unfinished = (
        directory / RESTORED_FROM,
        setup_marker.unfinished_command(directory) == setup_marker.RESTORE,
    )
    is_restored = record.exists() and record.read_text().strip() == source.label and new_cluster.holds_data(directory)
    resumes = options.starts and is_restored and (not force or lock.is_held(directory))
    force = force or (is_unfinished and not record.exists())
    if not (resumes or force) and new_cluster.holds_data(directory):
        raise Failure(f"{directory} already contains a master's data", "add --force to move it aside and continue", 4)
    keys = () if resumes else source.recovery_keys(recovery_keys.load(directory / "pki"))
    wanted = ["master", "worker"] if options.also_worker else ["master"]
    if options.starts:
        installation.prepare_for(wanted, "master init", name, directory if options.has_custom_directory else None)
    offer_to_open(wanted, options.address or "", consent=options.open_ports, starts=options.starts)
    if resumes:
        echo(f"this master was already restored from {source.label}; completing the remaining steps")
        echo("to discard its state and restore again, stop the master and add --force")
    else:
        # A running master would keep writing to the directories that are moved aside.
        with source.archive(keys) as file, lock.exclusive_state(directory):
            done = _replace_state(options, source, file, keys, name, with_volumes=with_volumes, force=force)
            write_settings(options.file, name, done, directory)
            files.write_private(record, f"{source.label}\n".encode(), mode=0o644)
        _print_result(done, source)
    try:
        _finish(options, source, None if resumes else done, name)
    finally:
        replaced_keys.print_report(directory, with_key=True)


def _finish(options: MasterOptions, source: RestoreSource, done: NewCluster | None, name: str) -> None:
    """Run the steps after the state is in place. ``done`` is None if an earlier command has put it there."""
    settings = config.load_master(options.file)
    write_own_kubeconfig(settings, options.kubeconfig)
    if options.starts:
        _start(options, settings, restart=done is not None)
    elif done is not None:
        print_next_steps(done, name, options.file, has_new_keys=source.replaces_keys)
        source.print_volume_advice()
    setup_marker.finish(options.directory)
    if options.also_worker:
        await_restore()


def await_restore(*, with_report: bool = False) -> None:
    settings = config.load_master()
    directory = Path(settings.master.data_dir)
    try:
        with access.as_administrator(settings) as cluster:
            wait_until_serving(cluster)
            if replaced_keys.has_replaced_keys(directory):
                replaced_keys.await_first_copy(cluster)
    finally:
        if with_report:
            replaced_keys.print_report(directory, with_key=False)


def _replace_state(
    options: MasterOptions,
    source: RestoreSource,
    file: Path,
    keys: tuple[recovery_keys.RecoveryKey, ...],
    name: str,
    *,
    with_volumes: bool,
    force: bool,
) -> NewCluster:
    directory, now, rng = options.directory, dt.datetime.now(dt.UTC), random.SystemRandom()
    address, replaced, hosts = options.public_address or options.address, "", dict[str, str]()
    members = archive.verify(file, keys).contents.members
    new_keys = replaced_keys.create_keys(now) if source.replaces_keys else None
    if options.starts:
        hosts = {each: at.rpartition(":")[0].strip("[]") for each, at in members.items()}
        address = address or detect_address(hosts.get(name, ""))
        replaced = replaced_master(hosts, name, address)

    def adjust(state: State) -> None:
        _require_lost(members, cluster_settings(state.view()).spec.api.address)
        source.adjust(state, now, with_volumes=with_volumes, starts=options.starts)
        if new_keys is not None:
            replaced_keys.replace_in_state(state, new_keys, directory, now)
        elif recovery.await_target(state):
            echo("backups resume about three minutes after this master starts, unless the former cluster still runs")
        if options.also_worker:
            addresses = list(filter(None, (address, hosts.get(replaced))))
            if node := recovery.remove_replaced_node(state, own := (name, adoption.node_name()), replaced, addresses):
                echo(f"this host replaces node {node}")
            if new_keys is not None and (others := recovery.remove_other_nodes(state, own)):
                echo(f"removed the former nodes {', '.join(others)}: reinstall their systems before you add them again")
        setup_marker.begin(directory, setup_marker.RESTORE)
        (directory / RESTORED_FROM).unlink(missing_ok=True)

    async def restore() -> NewCluster:
        at = host_port(address, RPC_PORT) if address is not None else None
        return await new_cluster.restore_into_new_cluster(
            file,
            keys,
            directory,
            name,
            at,
            force=force,
            new_keys=new_keys,
            now=now,
            rng=rng,
            adjust=adjust,
            replaces=replaced,
        )

    return trio.run(restore)


def _require_lost(members: dict[str, str], floating_address: str | None) -> None:
    """Raise Failure if a master of the backup answers. The floating address also leads to masters added since."""
    addresses = {f"master {name}": at for name, at in members.items()}
    if floating_address:
        addresses["the floating address"] = host_port(floating_address, RPC_PORT)
    if alive := reachable_masters(addresses):
        raise Failure(
            f"the cluster of this backup still answers: {', '.join(f'{each} ({addresses[each]})' for each in alive)}. "
            "Restoring it would create a second cluster, so nothing was restored",
            "to test the backups, add --drill. To take the running cluster back to a backup, run "
            "`orchestr8 backup restore FILE`. To replace it, run on each of its masters: systemctl stop "
            "orchestr8-master",
            4,
        )


def replaced_master(hosts: dict[str, str], name: str, address: str) -> str:
    """Return the master of the backup whose place this host takes, or "". ``hosts`` has their addresses by name."""
    if name in hosts:
        return name
    return next((each for each, at in hosts.items() if at == address or len(hosts) == 1), "")


def _start(options: MasterOptions, settings: MasterSettings, *, restart: bool) -> None:
    roles.start_master(settings, restart=restart)
    name = settings.master.name
    if options.also_worker:
        known = config.load_worker().worker.masters
        if known and settings.members[name] not in known:  # the worker has survived, and knows only former addresses
            text = as_toml("Written by `orchestr8 master init`.", {"worker": {"masters": [settings.members[name]]}})
            files.write_private(Path(_WORKERS_MASTERS), text.encode(), mode=0o644)
        add_worker_to_master(name, options.address, options.public_address, restart=restart)
    if options.with_tokens:
        _print_join_commands(settings)


def _print_join_commands(settings: MasterSettings) -> None:
    """Print a command for each host of the backup that has not returned."""
    address = settings.members[settings.master.name]
    join = suggested_commands.as_root(f"{'./' if running_tree() else ''}orchestr8 join {quote(address)}")
    with access.as_administrator(settings) as cluster:
        masters = {each["name"] for each in node_control.list_masters(cluster) if each.get("id") == INVITED}
        described = (node["metadata"] for node in cluster.list(cluster.find("nodes"), None))
        nodes = {each["name"] for each in described if AWAITS_HOST in (each.get("annotations") or {})}
        if masters or nodes:
            echo("\nOn each host that lost its disk (valid once, for one hour):")
        for name in sorted(masters | nodes):
            token, _ = create_token(cluster, "master" if name in masters else "worker", uses=1, ttl="1h", name=name)
            flags = "" if name not in masters else " --master --worker" if name in nodes else " --master"
            click.echo(f"  {join} {token.text()} --name {name}{flags}{'' if running_tree() else ' --start'}")
    if replaced_keys.has_replaced_keys(Path(settings.master.data_dir)):
        return  # no former host is accepted
    if masters:
        echo("Start the masters that still have their data. They rejoin if this master has a former master's address.")
    if nodes:
        _print_worker_advice(address)


def _print_result(done: NewCluster, source: RestoreSource) -> None:
    made_at, ca = done.verified.header.made_at, "a new CA" if source.replaces_keys else "the cluster CA"
    echo(
        f"restored to {made_at:%Y-%m-%d %H:%M:%S} UTC: {done.verified.objects} objects and {ca}. Later "
        "changes are lost. Each volume returns to its own last backup, which may be older."
    )
    if source.at is not None and not source.replaces_keys:
        printing.print_warnings(["access that was revoked after that time works again: revoke it again now"])
    if done.aside is not None:
        echo(f"the previous data was moved to {done.aside}; delete it once the cluster works")


def print_next_steps(done: NewCluster, name: str, config_file: Path, *, has_new_keys: bool = False) -> None:
    """Print how to start the restored master and bring back the other hosts."""
    echo(
        f"\nRun it:  {start_advice('master')}    "
        f"(or: {suggested_commands.as_root(f'{suggested_commands.program()} master')})"
    )
    rejoin = "if it still has its data and this master has a former master's address, start it. Otherwise run"
    rejoin = "reinstall it, and run" if has_new_keys else rejoin
    for other in done.members:
        if other != name:
            echo(f"\nOn {other}: {rejoin} (valid once, for one hour):\n  {member_line(other, None, config_file)}")
    echo("\nFor each worker that lost its disk, this host included:  orchestr8 token create --name NODE")
    if not has_new_keys:
        _print_worker_advice(done.members[name])


def _print_worker_advice(address: str) -> None:
    echo("Workers that still have their data reconnect if a master kept its address.")
    echo("Otherwise run this on each:")
    echo(f"  printf '[worker]\\nmasters = [\"%s\"]\\n' {address} > {_WORKERS_MASTERS}")
    echo("  systemctl restart orchestr8-worker  # its pods keep running")


def write_settings(config_file: Path, name: str, done: NewCluster, directory: Path) -> None:
    """Write the settings of the restored master.

    If a settings file exists, write a drop-in, which preserves the other settings and overrides the drop-in from
    `orchestr8 join`.
    """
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
