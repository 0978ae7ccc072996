"""The `cluster` command, which creates, extends, upgrades and destroys a cluster over SSH."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import msgspec

from orchestr8.cli.access.local_master import kubeconfig_hints, kubeconfig_option, kubeconfig_path
from orchestr8.cli.hosts.masters.api_address import set_address, unset_address
from orchestr8.cli.hosts.nodes.maintenance import maintenance
from orchestr8.cli.hosts.remote import cluster_file, plan, ssh
from orchestr8.cli.hosts.remote.cluster_file import ClusterFile, WantedHost
from orchestr8.cli.hosts.remote.host_output import HostOutput, SetupOutput
from orchestr8.cli.hosts.remote.observed import ClusterState, ObservedHost
from orchestr8.cli.hosts.remote.steps import Hosts
from orchestr8.cli.hosts.setup.host_setup import open_ports_option
from orchestr8.cli.hosts.setup.init import restore_options
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import TIMED_OUT, Failure, reporting_errors
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.recovery_key import print_recovery_key
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.client.access import default_kubeconfig
from orchestr8.config import CONFIG_DIR, STATE_DIR
from orchestr8.release import file, keys, tree
from orchestr8.release.manifest import ReleaseManifest
from orchestr8.util.names import host_name

if TYPE_CHECKING:
    from orchestr8.cli.hosts.setup.restore_source import RestoreSource

_DEFAULT_FILE = Path("cluster.toml")
# complete the first master, start stopped masters, do the rest, remove a backup's lost nodes, then verify the result
_MAX_ROUNDS = 5
_existing_file = click.Path(path_type=Path, exists=True, dir_okay=False)
_program_option = click.option(
    "--program", type=_existing_file, metavar="FILE", help="Binary to install on the hosts; default: the running one."
)
_via_option = click.option("--via", metavar="HOST", help="An existing master; default: this host.")


@dataclass(frozen=True, slots=True)
class _Request:
    """The options shared by all subcommands. ``described`` is the cluster file merged with the flags."""

    ssh: ssh.Ssh
    described: ClusterFile
    wanted: list[WantedHost]
    dry_run: bool

    def master_at(self, via: str | None) -> list[WantedHost]:
        """Return the master named by --via, or this host if it is a master, or an empty list."""
        if via is None and not (CONFIG_DIR / "master.toml").exists() and not (CONFIG_DIR / "master.d").exists():
            return []
        return [WantedHost(cluster_file.parse_login(via or host_name(), self.described.ssh.user))]


def _with_hosts(command: Callable[..., None]) -> Callable[..., None]:
    """Add the host and SSH options to a command, and pass them as a _Request in the first argument."""

    @click.option("--masters", multiple=True, metavar="HOST,...", help="Masters, each as [USER@]HOST[:PORT].")
    @click.option("--workers", multiple=True, metavar="HOST,...", help="Workers; a host can be both master and worker.")
    @click.option(
        "-f", "--file", "path", type=_existing_file, help="Cluster file; default: cluster.toml, unless hosts are given."
    )
    @click.option("--ssh-user", metavar="USER", help="Default SSH user: root, or a user with sudo.")
    @click.option("--ssh-key", type=_existing_file, help="Private key, as for ssh -i.")
    @click.option("--ssh-config", type=_existing_file, help="SSH configuration file, as for ssh -F.")
    @click.option("--dry-run", is_flag=True, help="Print the plan without changing anything.")
    @functools.wraps(command)
    def run(masters: Sequence[str], workers: Sequence[str], path: Path | None, dry_run: bool, **options: Any) -> None:
        given = {key: str(value) for key in ("user", "key", "config") if (value := options.pop(f"ssh_{key}"))}
        with reporting_errors(api_hints=False):
            if path is None and not (masters or workers or options.get("via")) and _DEFAULT_FILE.is_file():
                path = _DEFAULT_FILE
                echo(f"reading hosts from {path}", err=True)
            described = cluster_file.read(path) if path else ClusterFile()
            described = msgspec.structs.replace(
                described,
                masters=(*described.masters, *_split_hosts(masters)),
                workers=(*described.workers, *_split_hosts(workers)),
                ssh=msgspec.structs.replace(described.ssh, **given),
            )
            wanted = cluster_file.wanted_hosts(described)
            with ssh.opened(described.ssh) as connections:
                command(_Request(connections, described, wanted, dry_run), **options)

    return run


def _split_hosts(values: Sequence[str]) -> list[str]:
    return [each for value in values for each in value.split(",") if each.strip()]


@click.group(
    epilog="""\b
Examples (on any machine that can reach the hosts over SSH):
  ./orchestr8 cluster create --masters m1,m2,m3 --workers w1,w2
  ./orchestr8 cluster create   # Use cluster.toml; safe to repeat
  orchestr8 cluster add --workers admin@w3
  ./orchestr8 cluster upgrade-over-ssh  # For hosts that `orchestr8 upgrade` cannot upgrade
  orchestr8 cluster set-address 192.0.2.10
  orchestr8 cluster maintenance set 'Sun 03:00-05:00' --timezone Europe/Berlin
  orchestr8 cluster destroy
"""
)
def cluster() -> None:
    """Create, extend, upgrade or destroy a cluster over SSH."""


cluster.add_command(set_address)
cluster.add_command(unset_address)
cluster.add_command(maintenance)


def _refuse_drill(context: click.Context, parameter: click.Parameter, is_set: bool) -> None:
    if is_set:
        raise click.UsageError(
            "a drill runs on one host, which it cuts off from all others. Run this on a spare host: orchestr8 master "
            "init --restore URL --drill"
        )


@cluster.command(
    epilog="""\b
Examples:
  # Create a cluster with three masters and two workers
  ./orchestr8 cluster create --masters m1,m2,m3 --workers w1,w2
  # Use three hosts as both masters and workers
  ./orchestr8 cluster create --masters a,b,c --workers a,b,c --ssh-user admin
  # Show the plan for a cluster file
  ./orchestr8 cluster create -f cluster.toml --dry-run
  # Bring back a lost cluster with its data, from its backup target
  ./orchestr8 cluster create --masters a,b,c --workers a,b,c --restore URL --recovery-key-file key
"""
)
@_with_hosts
@_program_option
@open_ports_option
@kubeconfig_option
@restore_options
@click.option("--drill", is_flag=True, hidden=True, expose_value=False, callback=_refuse_drill)
def create(
    request: _Request,
    program: Path | None,
    open_ports: bool | None,
    kubeconfig: str | None,
    restore: str | None,
    at: str | None,
    target_keys: Path | None,
    recovery_key_file: str | None,
    replace_keys: bool,
) -> None:
    """Install orchestr8 on hosts and form a cluster.

    A cluster that was started with `orchestr8 up` is adopted. With --restore, list the hosts that survived too: the
    backup's other hosts are removed from the cluster, and their volumes are restored on the listed ones.
    """
    if not request.described.masters:
        raise click.UsageError("specify the hosts with --masters and --workers, or in cluster.toml")
    if restore is None and (target_keys or recovery_key_file):
        raise click.UsageError("--target-keys and --recovery-key-file need --restore")
    if restore is None and at is not None:
        raise click.UsageError("--at needs --restore")
    if restore is None and replace_keys:
        raise click.UsageError("--replace-keys needs --restore")
    output, backup = SetupOutput(), None
    if restore is not None:
        from orchestr8.cli.hosts.setup.restore_source import RestoreSource

        backup = RestoreSource(restore, target_keys, recovery_key_file, at, replaces_keys=replace_keys)
    try:
        hosts, state = _set_up_hosts(request, program, output, open_ports, backup=backup)
        if state is None:
            return
        _finish_creation(hosts, state, kubeconfig)
    finally:
        # After a failure too, because repeating the command does not set up the first master again.
        if output.recovery_key:
            print_recovery_key(output.recovery_key, output.first_master)
    if not output.recovery_key:
        echo(f"Each master has the recovery key in {STATE_DIR}/master/pki/recovery.key")


def _finish_creation(hosts: Hosts, state: ClusterState, kubeconfig: str | None) -> None:
    """Add the cluster to the user's kubeconfig and print the next step."""
    import yaml

    from orchestr8.cli.hosts.local import sudo_user
    from orchestr8.pki.kubeconfig_file import find_in_file, merge_into_file

    if others := plan.unlisted(hosts.all, state):
        echo(f"not listed, and left unchanged: {', '.join(others)}; to remove one: orchestr8 node remove NODE")
    path = kubeconfig_path(kubeconfig)
    is_on_master = any(ssh.is_this_host(host.wanted.login) for host in plan.masters_among(hosts.all))
    is_written = is_on_master and path.exists() and path == default_kubeconfig()
    document = yaml.safe_load(hosts.kubeconfig())
    added = (find_in_file(path, document) if is_written else None) or merge_into_file(path, document)
    echo("\n".join(kubeconfig_hints(added, default_kubeconfig())))
    for line in sudo_user.share_kubeconfig(document, path):
        echo(line)
    if hosts.backup is not None:
        hosts.await_restore()
    echo(f"Next:  {suggested_commands.program()} status")


@cluster.command(
    epilog="""\b
Examples:
  orchestr8 cluster add --workers w3,w4        # Add workers, from a master
  orchestr8 cluster add --masters m4 --via m1  # Add a master, from another machine
  orchestr8 cluster add --masters m3           # Re-add a master that lost its disk
"""
)
@_with_hosts
@_via_option
@_program_option
@open_ports_option
def add(request: _Request, via: str | None, program: Path | None, open_ports: bool | None) -> None:
    """Install orchestr8 on hosts and join them to a cluster."""
    if not request.wanted:
        raise click.UsageError("specify the new hosts with --masters and --workers")
    _set_up_hosts(request, program, SetupOutput(), open_ports, via=request.master_at(via))


def _set_up_hosts(
    request: _Request,
    program: Path | None,
    output: SetupOutput,
    open_ports: bool | None,
    via: list[WantedHost] | None = None,
    backup: RestoreSource | None = None,
) -> tuple[Hosts, ClusterState | None]:
    """Set up the hosts in their roles. Return them and the cluster state, which is None in a dry run.

    ``via`` lists extra hosts on which to find the existing cluster. If it is given, no new cluster is created.
    """
    program = program or tree.running_file()
    manifest = file.read_manifest(program) if program else None
    hosts = Hosts(request.ssh, program, output, backup)
    try:
        state = _execute_plans(request, hosts, manifest, via, open_ports)
    finally:
        output.print_warnings()
    if state is not None:
        print_reported_problems(hosts.master_list)
        nodes = f"nodes {', '.join(state.nodes)}" if state.nodes else "no nodes"
        if sys.stdout.isatty():
            echo()
        echo(f"the cluster has masters {', '.join(state.masters)} and {nodes}")
    return hosts, state


def _execute_plans(
    request: _Request,
    hosts: Hosts,
    manifest: ReleaseManifest | None,
    via: list[WantedHost] | None,
    open_ports: bool | None,
) -> ClusterState | None:
    """Inspect the hosts and execute the missing steps, until none are left."""
    for round_number in range(_MAX_ROUNDS):
        hosts.inspect_hosts([*(via or ()), *request.wanted])
        if via is not None and not plan.masters_among(hosts.all):
            raise _no_master_error()
        state = hosts.cluster()
        if hosts.backup is None:
            steps = plan.plan_growth(hosts.all, state, manifest)
        else:
            steps = plan.plan_restore(
                hosts.all, state, manifest, hosts.backup.label, new_keys=hosts.backup.replaces_keys
            )
        if request.dry_run:
            _print_plan(steps)
            return None
        guarded = [host for host in hosts.all if host.firewall and host.wanted.roles and not round_number]
        if guarded and (open_ports or (open_ports is None and steps and _confirm_opening(guarded))):
            hosts.open_ports(guarded, steps)
        if not steps and state is not None:
            return state
        hosts.execute(steps)
    raise Failure(
        f"this step ran but did not take effect: {steps[0]}", "on that host, run: orchestr8 doctor", TIMED_OUT
    )


def _confirm_opening(hosts: Sequence[ObservedHost]) -> bool:
    """Ask whether to open the hosts' ports. Without a terminal, each host prints a warning instead."""
    if not ssh.can_prompt():
        return False
    echo(f"These hosts have a firewall: {', '.join(f'{host} ({host.firewall})' for host in hosts)}.", err=True)
    echo("Masters need 6443/tcp and 7443/tcp; workers 51820-51821/udp, 10250/tcp, 80/tcp and 443/tcp.", err=True)
    if any(host.firewall == "firewalld" for host in hosts):
        echo("firewalld will also forward pod traffic. It is reloaded, which drops runtime-only rules.", err=True)
    return click.confirm("Open these ports to all addresses?", err=True)


@cluster.command(
    epilog="""\b
Examples:
  ./orchestr8 cluster upgrade-over-ssh                 # On a master: upgrade to this binary's version
  ./orchestr8 cluster upgrade-over-ssh --via admin@m1  # The same, from another machine

Hosts that run from a virtual environment receive the binary over SSH. Otherwise this command runs
`orchestr8 upgrade` on a master.
"""
)
@_with_hosts
@_via_option
@click.argument("program", type=_existing_file, metavar="[FILE]", required=False)
def upgrade_over_ssh(request: _Request, via: str | None, program: Path | None) -> None:
    """Upgrade hosts that cannot upgrade themselves.

    They restart one at a time, the leader last. Pods keep running.
    """
    program = program or tree.running_file()
    if program is None:
        raise click.UsageError("specify the binary of the new version as FILE")
    with program.open("rb") as content:
        manifest = file.verify(content, keys.trusted_keys(), str(program))
    hosts = Hosts(request.ssh, program, HostOutput())
    _find_hosts(request, hosts, via)
    state = hosts.cluster()
    if state is None:
        raise Failure("no master is running on these hosts", "on a master, run: systemctl start orchestr8-master", 4)
    steps = plan.plan_upgrade(hosts.all, state, manifest)
    if request.dry_run or not steps:
        _print_plan(steps)
        return
    hosts.execute(steps)
    echo(f"all hosts are running {manifest.version}")


@cluster.command(
    epilog="""\b
Examples:
  orchestr8 cluster destroy  # On a master: destroy its cluster, after confirmation
  orchestr8 cluster destroy --masters m1 --workers w1 --yes
"""
)
@_with_hosts
@_via_option
@yes_option
def destroy(request: _Request, via: str | None, yes: bool) -> None:
    """Remove orchestr8 from all hosts.

    This also deletes their pods, volume data and backups.
    """
    hosts = Hosts(request.ssh, None, HostOutput())
    _find_hosts(request, hosts, via)
    steps = plan.plan_destruction(hosts.all)
    if request.dry_run or not steps:
        _print_plan(steps)
        return
    if not yes:
        names = ", ".join(f"{step.host.host_name} ({step.host.wanted.login})" for step in steps)
        confirm(f"This permanently deletes all pods, volume data and backups on {names}. Continue?")
    hosts.execute(steps)
    echo("orchestr8 was removed from these hosts")


def _find_hosts(request: _Request, hosts: Hosts, via: str | None) -> None:
    """Inspect the given hosts or, if there are none, all hosts that a master knows, using that master's login."""
    if request.wanted:
        hosts.inspect_hosts(request.wanted)
        return
    hosts.inspect_hosts(request.master_at(via))
    state = hosts.cluster()
    if state is None:
        raise _no_master_error()
    if not state.leader:
        raise Failure("cannot list the nodes without a quorum", "specify the hosts with --masters and --workers", 4)
    hosts.inspect_hosts(plan.other_hosts(hosts.all[0], state))
    plan.require_members(hosts.all)


def _no_master_error() -> Failure:
    return Failure("no running master was found", "run this on a master, or specify one with --via HOST", 4)


def _print_plan(steps: Sequence[plan.SshStep]) -> None:
    echo("\n".join(map(str, steps)) or "nothing to do")
