"""The part of `master init` that restores a cluster as a drill, beside its running original.

The drill's record is written before the state, so no daemon ever runs that state without its guards. Only `uninstall`
removes the record.
"""

from __future__ import annotations

import datetime as dt
import random
from pathlib import Path

import click
import msgspec
import trio

from orchestr8 import config
from orchestr8.backup import archive, new_cluster
from orchestr8.backup.new_cluster import NewCluster
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.cli.access.local_master import RESTORED_FROM
from orchestr8.cli.hosts.firewall.ports import offer_to_open
from orchestr8.cli.hosts.local import access, installation
from orchestr8.cli.hosts.setup import drill_hosts, roles, setup_marker
from orchestr8.cli.hosts.setup.drill_report import END_DRILL, report_drill
from orchestr8.cli.hosts.setup.first_master import MasterOptions, detect_address
from orchestr8.cli.hosts.setup.host_setup import add_worker_to_master, write_own_kubeconfig
from orchestr8.cli.hosts.setup.init_restore import RPC_PORT, write_settings
from orchestr8.cli.hosts.setup.restore_source import RestoreSource
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.master.cluster_backups import drill_state
from orchestr8.master.state import lock
from orchestr8.outbound.drill import DRILL_FILE, DrillHost, load_drill
from orchestr8.pki import files
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator, host_name, host_port

_ROLES = ["master", "worker"]


def run_drill(options: MasterOptions, source: RestoreSource) -> None:
    """Restore the cluster on this host, and report what came back. Raises Failure unless everything did."""
    if source.at is not None:
        raise click.UsageError("--drill cannot be combined with --at, which writes the old versions back to the bucket")
    started_at, directory, name = dt.datetime.now(dt.UTC), options.directory, options.name or host_name()
    resumes = _check_host(directory, source.label)
    keys = () if resumes else source.recovery_keys()
    installation.prepare_for(_ROLES, "master init", name)
    offer_to_open(_ROLES, options.address or "", consent=options.open_ports, starts=True)
    if resumes:
        echo("this host has an unfinished drill; completing the remaining steps")
    else:
        address = options.address or detect_address("")
        with source.archive(keys) as file, lock.exclusive_state(directory):
            done = _restore_state(source, file, keys, directory, name, address, started_at)
            write_settings(options.file, name, done, directory)
            files.write_private(directory / RESTORED_FROM, f"{source.label}\n".encode(), mode=0o644)
    settings, drill = config.load_master(options.file), load_drill()
    assert drill is not None
    write_own_kubeconfig(settings, options.kubeconfig)
    roles.start_master(settings, restart=not resumes)
    add_worker_to_master(settings.master.name, settings.master.address, None, restart=not resumes)
    with access.as_administrator(settings) as cluster:
        report_drill(cluster, drill, settings.master.address)
    setup_marker.finish(directory)


def _check_host(directory: Path, source: str) -> bool:
    """Return whether the state of this drill is already in place. Raises Failure unless the host is a spare one."""
    if (drill := load_drill()) is not None:
        if drill.source != source or setup_marker.unfinished_command(directory) != setup_marker.DRILL:
            raise Failure(
                f"this host already has the drill of {drill.started_at:%Y-%m-%d %H:%M} UTC",
                f"to start another, first run: {END_DRILL}",
                4,
            )
        return (directory / RESTORED_FROM).exists()
    worker = config.load_worker().worker
    if new_cluster.holds_data(directory) or worker.masters or files.load_identity(Path(worker.data_dir) / "pki"):
        raise Failure(
            "this host belongs to a cluster, so nothing was restored",
            "run the drill on a spare host. To take this one out of its cluster and delete its data: orchestr8 "
            "uninstall --all",
            4,
        )
    return False


def _restore_state(
    source: RestoreSource,
    file: Path,
    keys: tuple[RecoveryKey, ...],
    directory: Path,
    name: str,
    address: str,
    started_at: dt.datetime,
) -> NewCluster:
    now, rng, verified = dt.datetime.now(dt.UTC), random.SystemRandom(), archive.verify(file, keys)
    masters = {each.rpartition(":")[0].strip("[]") for each in verified.contents.members.values()}
    network = msgspec.convert(verified.contents.network, config.NetworkSection)
    target_host, target_ports = drill_hosts.target_server(source.label)

    def adjust(state: State) -> None:
        production = drill_hosts.resolve(masters | drill_state.production_hosts(state.view()))
        open_ports = drill_hosts.open_ports(source.label, drill_state.registries(state.view()))
        untested = drill_state.make_drill(state, NameGenerator(rng), now)
        source.adjust(state, now, with_volumes=True, starts=True)
        drill = DrillHost(
            source=source.label,
            started_at=started_at,
            state_at=verified.header.made_at,
            own_networks=(address, network.cluster_cidr, network.service_cidr),
            production=production,
            target_addresses=drill_hosts.resolve(filter(None, [target_host])),
            target_ports=target_ports,
            open_ports=open_ports,
            untested=untested,
        )
        setup_marker.begin(directory, setup_marker.DRILL)
        files.write_private(config.CONFIG_DIR / DRILL_FILE, msgspec.json.encode(drill), mode=0o644)

    async def restore() -> NewCluster:
        at = host_port(address, RPC_PORT)
        return await new_cluster.restore_into_new_cluster(
            file, keys, directory, name, at, force=True, now=now, rng=rng, adjust=adjust, invites=False
        )

    return trio.run(restore)
