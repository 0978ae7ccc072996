"""Make, extend, upgrade and destroy a cluster over ssh, for `orchestr8 cluster`."""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import msgspec

from orchestr8.cli import advice
from orchestr8.cli.cluster import reporting_errors
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.local_master import kubeconfig_hints, kubeconfig_option, kubeconfig_path
from orchestr8.cli.remote import cluster_file, plan, ssh
from orchestr8.cli.remote.cluster_file import ClusterFile, WantedHost
from orchestr8.cli.remote.observed import ClusterState
from orchestr8.cli.remote.steps import Hosts
from orchestr8.client.access import default_kubeconfig
from orchestr8.config import CONFIG_DIR
from orchestr8.names import host_name
from orchestr8.release import file, keys, tree

_USUAL_FILE = Path("cluster.toml")
_ROUNDS = 4  # the first master is completed, stopped masters are started, then the rest is done, then nothing is left
_existing_file = click.Path(path_type=Path, exists=True, dir_okay=False)
_program_option = click.option(
    "--program", type=_existing_file, metavar="FILE", help="The file that hosts get; default: the one that runs."
)
_via_option = click.option("--via", metavar="HOST", help="A master of the cluster; default: this host.")


@dataclass(frozen=True, slots=True)
class _Request:
    """Hold what the options that all commands share ask for. ``described``: the options over the cluster file."""

    ssh: ssh.Ssh
    described: ClusterFile
    wanted: list[WantedHost]
    dry_run: bool

    def master_at(self, via: str | None) -> list[WantedHost]:
        """Return the master that --via names, else this host if it is one, else nothing."""
        if via is None and not (CONFIG_DIR / "master.toml").exists() and not (CONFIG_DIR / "master.d").exists():
            return []
        return [WantedHost(cluster_file.parse_login(via or host_name(), self.described.ssh.user))]


def _with_hosts(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that name hosts and say how they are reached, and pass them first as a _Request."""

    @click.option("--masters", multiple=True, metavar="HOST,...", help="Masters, each as [USER@]HOST[:PORT].")
    @click.option("--workers", multiple=True, metavar="HOST,...", help="Workers; a master may be one too.")
    @click.option(
        "-f", "--file", "path", type=_existing_file, help="Cluster file; default without hosts: cluster.toml."
    )
    @click.option("--ssh-user", metavar="USER", help="User for hosts that name none: root, or one with sudo.")
    @click.option("--ssh-key", type=_existing_file, help="Private key, as for ssh -i.")
    @click.option("--ssh-config", type=_existing_file, help="Settings of ssh, as for ssh -F.")
    @click.option("--dry-run", is_flag=True, help="Only say what would be done.")
    @functools.wraps(command)
    def run(masters: Sequence[str], workers: Sequence[str], path: Path | None, dry_run: bool, **options: Any) -> None:
        given = {key: str(value) for key in ("user", "key", "config") if (value := options.pop(f"ssh_{key}"))}
        with reporting_errors(of_api=False):
            if path is None and not (masters or workers or options.get("via")) and _USUAL_FILE.is_file():
                path = _USUAL_FILE
                click.echo(f"hosts from {path}", err=True)
            described = cluster_file.read(path) if path else ClusterFile()
            described = msgspec.structs.replace(
                described,
                masters=(*described.masters, *_listed(masters)),
                workers=(*described.workers, *_listed(workers)),
                ssh=msgspec.structs.replace(described.ssh, **given),
            )
            wanted = cluster_file.wanted_hosts(described)
            with ssh.opened(described.ssh) as connections:
                command(_Request(connections, described, wanted, dry_run), **options)

    return run


def _listed(values: Sequence[str]) -> list[str]:
    return [each for value in values for each in value.split(",") if each.strip()]


@click.group(
    epilog="""\b
Examples (on one of the hosts, or anywhere else that reaches them by ssh):
  ./orchestr8 cluster create --masters m1,m2,m3 --workers w1,w2
  ./orchestr8 cluster create                   as cluster.toml says; again, it does only what is missing
  orchestr8 cluster add --workers admin@w3
  ./orchestr8 cluster upgrade                  to the version of this file
  orchestr8 cluster destroy
"""
)
def cluster() -> None:
    """Make, extend, upgrade and destroy a cluster over ssh."""


@cluster.command(
    epilog="""\b
Examples:
  ./orchestr8 cluster create --masters m1,m2,m3 --workers w1,w2
  ./orchestr8 cluster create --masters a,b,c --workers a,b,c --ssh-user admin      three hosts in both roles
  ./orchestr8 cluster create -f cluster.toml --dry-run
"""
)
@_with_hosts
@_program_option
@kubeconfig_option
def create(request: _Request, program: Path | None, kubeconfig: str | None) -> None:
    """Install orchestr8 on hosts and make them a cluster. A cluster of `orchestr8 up` is adopted."""
    import yaml

    from orchestr8.cli.host import sudo_user
    from orchestr8.pki.kubeconfig import find_in_file, merge_into_file

    if not request.described.masters:
        raise click.UsageError("name the hosts with --masters and --workers, or in cluster.toml")
    hosts, state = _grow(request, request.wanted, program)
    if state is None:
        return
    if others := plan.unlisted(hosts.all, state):
        click.echo(f"not named here, and left as they are: {', '.join(others)}; to remove one: orchestr8 node remove")
    path = kubeconfig_path(kubeconfig)
    is_on_master = any(ssh.is_this_host(host.wanted.login) for host in plan.masters_among(hosts.all))
    is_written = is_on_master and path.exists() and path == default_kubeconfig()
    document = yaml.safe_load(hosts.kubeconfig())
    added = (find_in_file(path, document) if is_written else None) or merge_into_file(path, document)
    click.echo("\n".join(kubeconfig_hints(added, default_kubeconfig())))
    for line in sudo_user.share_kubeconfig(document, path):
        click.echo(line)
    click.echo(f"Next:  {advice.program()} status")


@cluster.command(
    epilog="""\b
Examples:
  orchestr8 cluster add --workers w3,w4             on a master
  orchestr8 cluster add --masters m4 --via m1       elsewhere
  orchestr8 cluster add --masters m3                m3 has lost its disk, and gets its place back
"""
)
@_with_hosts
@_via_option
@_program_option
def add(request: _Request, via: str | None, program: Path | None) -> None:
    """Install orchestr8 on hosts and join them to a cluster."""
    if not request.wanted:
        raise click.UsageError("name the new hosts with --masters and --workers")
    _grow(request, request.wanted, program, via=request.master_at(via))


def _grow(
    request: _Request, wanted: list[WantedHost], program: Path | None, via: list[WantedHost] | None = None
) -> tuple[Hosts, ClusterState | None]:
    """Give the hosts their roles, and return them with their cluster; that is None in a dry run.

    With ``via``, hosts to find the cluster on besides, no new cluster is made.
    """
    program = program or tree.running_file()
    manifest = file.read_manifest(program) if program else None
    hosts = Hosts(request.ssh, program)
    for _ in range(_ROUNDS):
        hosts.look_at([*(via or ()), *wanted])
        if via is not None and not plan.masters_among(hosts.all):
            raise _no_master()
        state = hosts.cluster()
        steps = plan.plan_growth(hosts.all, state, manifest)
        if request.dry_run:
            _show(steps)
            return hosts, None
        if not steps and state is not None:
            click.echo(f"the cluster has the masters {', '.join(state.masters)}", nl=False)
            click.echo(f" and the nodes {', '.join(state.nodes)}" if state.nodes else " and no node")
            return hosts, state
        hosts.carry_out(steps)
    raise Failure(f"this was done and has not lasted: {steps[0]}", "see there: orchestr8 doctor", TIMED_OUT)


@cluster.command(
    epilog="""\b
Examples:
  ./orchestr8 cluster upgrade                       on a master: every host to the version of this file
  ./orchestr8 cluster upgrade --via admin@m1        elsewhere
Hosts that run from a virtual environment get the file by ssh; otherwise this is `orchestr8 upgrade` on a master.
"""
)
@_with_hosts
@_via_option
@click.argument("program", type=_existing_file, metavar="[FILE]", required=False)
def upgrade(request: _Request, via: str | None, program: Path | None) -> None:
    """Bring every host to the version of a file, one at a time and the leader last. Pods run on."""
    program = program or tree.running_file()
    if program is None:
        raise click.UsageError("name the FILE of the new version")
    with program.open("rb") as content:
        manifest = file.verify(content, keys.trusted_keys(), str(program))
    hosts = Hosts(request.ssh, program)
    _find_hosts(request, hosts, via)
    state = hosts.cluster()
    if state is None:
        raise Failure("no master runs on these hosts", "there: systemctl start orchestr8-master", 4)
    steps = plan.plan_upgrade(hosts.all, state, manifest)
    if request.dry_run or not steps:
        _show(steps)
        return
    hosts.carry_out(steps)
    click.echo(f"the hosts run {manifest.version}")


@cluster.command(
    epilog="""\b
Examples:
  orchestr8 cluster destroy                         on a master: its whole cluster, after a question
  orchestr8 cluster destroy --masters m1 --workers w1 --yes
"""
)
@_with_hosts
@_via_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def destroy(request: _Request, via: str | None, yes: bool) -> None:
    """Remove orchestr8 from every host, with all pods, the data of claims and the backups there."""
    hosts = Hosts(request.ssh, None)
    _find_hosts(request, hosts, via)
    steps = plan.plan_destruction(hosts.all)
    if request.dry_run or not steps:
        _show(steps)
        return
    if not yes:
        names = ", ".join(f"{step.host.host_name} ({step.host.wanted.login})" for step in steps)
        click.confirm(f"This deletes all pods, data of claims and backups on {names} for good. Continue?", abort=True)
    hosts.carry_out(steps)
    click.echo("orchestr8 is removed from these hosts")


def _find_hosts(request: _Request, hosts: Hosts, via: str | None) -> None:
    """Look at the hosts that were named; without any, at all that a master knows of, logging in as there."""
    if request.wanted:
        hosts.look_at(request.wanted)
        return
    hosts.look_at(request.master_at(via))
    state = hosts.cluster()
    if state is None:
        raise _no_master()
    if not state.leader:
        raise Failure("without a quorum the nodes are not known", "name the hosts with --masters and --workers", 4)
    hosts.look_at(plan.other_hosts(hosts.all[0], state))
    plan.refuse_strangers(hosts.all)


def _no_master() -> Failure:
    return Failure("no running master was found", "type this on one, or name one with --via HOST", 4)


def _show(steps: Sequence[plan.SshStep]) -> None:
    click.echo("\n".join(map(str, steps)) or "nothing to do")
