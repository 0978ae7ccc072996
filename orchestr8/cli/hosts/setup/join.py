"""The `join` command, which adds this host to a cluster as a worker or master.

It writes the host's identity and settings. When run from the binary on a host with systemd, it also installs missing
dependencies, starts the role and waits until it is ready. Otherwise it prints the command to start it.
"""

from __future__ import annotations

import dataclasses
import importlib
import os
import socket
import sys
from pathlib import Path

import click

from orchestr8.cli.hosts.local.role_loading import loading_role
from orchestr8.cli.hosts.setup.enrollment import DROP_IN, RPC_PORT, join_cluster, save_enrollment, settings_toml
from orchestr8.cli.hosts.setup.host_setup import (
    add_worker_to_master,
    open_ports_option,
    start_advice,
    start_option,
    wants_start,
    write_own_kubeconfig,
)
from orchestr8.cli.hosts.setup.public_address import check_master_is_reachable, public_address_option, reachable_masters
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.failures import UNREACHABLE, Failure, reporting_errors, require_root, require_writable
from orchestr8.cli.output.wrapping import echo
from orchestr8.client.access import default_kubeconfig
from orchestr8.errors import ConfigError
from orchestr8.util.linux import require_linux
from orchestr8.util.names import host_name, with_port


@click.command(
    epilog="""\b
Examples (create the token on a master with `orchestr8 token create`):
  # Join as a worker, named after this host
  ./orchestr8 join 10.0.0.1:7443 o8.p71a0b.77x...
  # Join as a master that also runs pods
  ./orchestr8 join 10.0.0.1:7443 o8.p71a0b.77x... --master --worker
  # Choose the name and prompt for the token
  ./orchestr8 join 10.0.0.1:7443 --name w1
  # Join without starting, to edit the settings first
  ./orchestr8 join 10.0.0.1:7443 --token-file t --no-start

Other users of this host can see a token on the command line while the command is running.
"""
)
@click.argument("address", metavar="HOST[:PORT]")
@click.argument("token", metavar="[TOKEN]", required=False)
@click.option("--token-file", type=read_text, metavar="FILE", help="File with the token, or - for standard input.")
@click.option("--master", "as_master", is_flag=True, help="Join as a master.")
@click.option("--worker", "also_worker", is_flag=True, help="With --master, also run pods on this host.")
@click.option(
    "--learner", is_flag=True, help="Join as a master that replicates the state but does not vote until promoted."
)
@click.option("--name", metavar="NAME", help="Name of this node or master; default: the host name.")
@click.option(
    "--own-address",
    metavar="IP",
    help="IP address at which other hosts reach this one; default: the source address of the route to the master.",
)
@public_address_option
@click.option("--data-dir", type=click.Path(path_type=Path), help="State directory; default: under /var/lib/orchestr8.")
@click.option("--config-dir", type=click.Path(path_type=Path), help="Configuration directory; default: /etc/orchestr8.")
@start_option
@click.option(
    "--foreground",
    is_flag=True,
    help="Without systemd: wait up to a minute for the master, join, and then run the role in this process. "
    "If this host has already joined, only run the role.",
)
@open_ports_option
@click.option("--force", is_flag=True, help="Join even if this host has joined before.")
def join(
    address: str,
    token: str | None,
    token_file: str | None,
    as_master: bool,
    also_worker: bool,
    learner: bool,
    name: str | None,
    own_address: str | None,
    public_address: str | None,
    data_dir: Path | None,
    config_dir: Path | None,
    start: bool | None,
    foreground: bool,
    open_ports: bool | None,
    force: bool,
) -> None:
    """Join this host to a cluster as a worker or master."""
    from orchestr8 import config
    from orchestr8.cli.hosts.firewall.ports import offer_to_open
    from orchestr8.cli.hosts.local import installation
    from orchestr8.cli.hosts.setup import setup_marker
    from orchestr8.pki import files, join_tokens

    if token is not None and token_file is not None:
        raise click.UsageError("specify the token either as TOKEN or with --token-file, not both")
    role = "master" if as_master or learner else "worker"
    roles = list(dict.fromkeys([role, "worker"] if also_worker else [role]))
    daemon = _load_daemon(role, token, has_conflict=bool(start or roles[1:] or config_dir)) if foreground else None
    starts = not daemon and wants_start(start, both_roles=len(roles) > 1, has_custom_paths=bool(data_dir or config_dir))
    host = name.lower() if name else host_name()
    where = _with_port(address)
    directory = (data_dir or config.STATE_DIR / role) / "pki"
    drop_in = (config_dir or config.CONFIG_DIR) / f"{role}.d" / DROP_IN
    if starts:
        require_root("join")
    with reporting_errors(api_hints=False):
        require_linux()
        require_writable(directory, drop_in.parent)  # check everything before the token is consumed
        identity = None if force else files.load_identity(directory)
        is_restart = identity is not None and foreground and drop_in.exists()
        if identity is not None:
            may_resume = is_restart or setup_marker.unfinished_command(directory.parent) == setup_marker.JOIN
            if not (may_resume and _is_same_cluster(_read_token(token, token_file), identity.ca_pem, drop_in)):
                raise _already_joined_error(role, directory)
    if daemon is not None and is_restart:  # it must also work while the master's address is unreachable
        with reporting_errors(api_hints=False):
            host = _resumed_name(role, drop_in, name, own_address, public_address)
            setup_marker.finish(directory.parent)
        echo(f"starting {role} {host}, which has already joined")
        click.get_current_context().invoke(daemon)
        return
    with reporting_errors(api_hints=False):
        source, target = _route_addresses(where)
        if role == "master" and not (public_address or own_address):
            check_master_is_reachable(source, target)
        chosen_address = public_address or own_address or source
        parsed = join_tokens.parse(_read_token(token, token_file)) if identity is None else None
        if starts:
            installation.prepare_for(roles, "join", host, data_dir)
        offer_to_open(roles, own_address or source, consent=open_ports, starts=starts)
        if parsed is not None:
            joined = join_cluster(where, parsed, host, chosen_address, role == "master", learner, waits=foreground)
            joined = dataclasses.replace(joined, masters=reachable_masters(joined.masters, where, target))
            saved_address = chosen_address if role == "master" else own_address
            setup_marker.begin(directory.parent, setup_marker.JOIN)
            settings = settings_toml(role, host, saved_address, public_address, joined, data_dir)
            pin = f"# A restart with `join --foreground` accepts tokens for the CA {parsed.ca_sha256}\n"
            save_enrollment(joined, directory, drop_in, settings + pin if foreground else settings)
            echo(f"joined as {role} {host}; identity in {directory}, settings in {drop_in}")
        else:
            host = _resumed_name(role, drop_in, name, own_address, public_address)
            echo(f"resuming the setup of {role} {host}, which has already joined")
        if starts:
            _start(roles, host, own_address, public_address, must_vote=not learner, restart=identity is None)
        setup_marker.finish(directory.parent)
    if daemon is not None:
        click.get_current_context().invoke(daemon)
    elif not starts:
        _advise_start(role)


def _load_daemon(role: str, token_argument: str | None, *, has_conflict: bool) -> click.Command | None:
    """Return the role's command. Its code loads before the join, because the master may still be starting too."""
    if has_conflict:
        raise click.UsageError("--foreground cannot be combined with --start, --config-dir or --master --worker")
    if token_argument is not None:
        raise click.UsageError(
            "with --foreground, other users could read TOKEN for as long as it runs: use --token-file"
        )
    if role == "worker":
        require_root("join")
    with reporting_errors(api_hints=False):
        require_linux()
    with loading_role():
        importlib.import_module(f"orchestr8.{role}.main")
    root = click.get_current_context().find_root()
    assert isinstance(root.command, click.Group)
    return root.command.get_command(root, role)


def _is_same_cluster(token: str, ca_pem: bytes, drop_in: Path) -> bool:
    """After a rotation, only the settings still name the CA that the original token pins."""
    from orchestr8.pki import ca, join_tokens

    recorded = drop_in.read_text().split() if drop_in.exists() else []
    return join_tokens.parse(token).ca_sha256 in (*map(ca.spki_sha256, ca.split_bundle(ca_pem)), *recorded)


def _advise_start(role: str) -> None:
    if role == "worker":
        _warn_about_requirements()
    foreground = suggested_commands.as_root(f"{suggested_commands.program()} {role}")
    echo(f"start it:  {start_advice(role)}    (or, in the foreground: {foreground})")


def _already_joined_error(role: str, directory: Path) -> Failure:
    from orchestr8 import config
    from orchestr8.cli.hosts.setup import adoption

    hint = f"to start it: {start_advice(role)}; to abandon its pods and join another cluster, add --force"
    master_dir = directory.parent.parent / "master"
    if master_dir.parent == config.STATE_DIR and adoption.was_created_by_up(config.load_master(), master_dir):
        adopt = suggested_commands.as_root(f"{suggested_commands.program()} master init --worker")
        hint = f"it has a cluster from `orchestr8 up`; to let other hosts join that cluster instead: {adopt}"
    return Failure(f"this host has already joined a cluster ({directory})", hint, 4)


def _resumed_name(
    role: str, drop_in: Path, name: str | None, own_address: str | None, public_address: str | None
) -> str:
    """Return the name that this host joined with. Raises Failure if the options request a different identity."""
    from orchestr8.util.settings_sources import read_file

    saved = read_file(drop_in)[role]
    options = {"name": ("--name", name and name.lower()), "address": ("--own-address", own_address)}
    if public_address:
        options["address" if role == "master" else "public_address"] = ("--public-address", public_address)
    for key, (option, given) in options.items():
        if given and given != saved.get(key):
            hint = f"omit {option} to resume, or join again with a new token and --force"
            raise Failure(f"this host has already joined, but not with {option} {given}", hint, 4)
    return str(saved["name"])


def _start(
    wanted: list[str], name: str, own_address: str | None, public_address: str | None, *, must_vote: bool, restart: bool
) -> None:
    from orchestr8 import config
    from orchestr8.cli.hosts.setup import roles

    if "master" not in wanted:
        roles.start_worker(config.load_worker(), restart=restart)
        echo("Next, on a master:  orchestr8 status")
        return
    settings = config.load_master()
    roles.start_master(settings, must_vote=must_vote, restart=restart)
    write_own_kubeconfig(settings, default_kubeconfig())
    if "worker" in wanted:
        add_worker_to_master(name, own_address, public_address, restart=restart)
    echo("Next:  orchestr8 status")


def _with_port(address: str) -> str:
    """Return ``host:port`` with the RPC port as default."""
    if "://" in address:
        raise click.UsageError(f"{address} is a URL: expected the master's HOST:PORT, such as 10.0.0.1:{RPC_PORT}")
    return with_port(address, RPC_PORT)


def _read_token(argument: str | None, in_file: str | None) -> str:
    """Return the token from the command line, a file or standard input. On a terminal, prompt without echo."""
    if argument is not None:
        return argument
    if in_file is not None:
        return in_file.strip().partition("\n")[0]
    if sys.stdin.isatty():
        typed: str = click.prompt("Token", hide_input=True, err=True)
        return typed
    line = sys.stdin.readline()
    if not line.strip():
        raise click.UsageError("Missing argument 'TOKEN': pass it after the address, with --token-file, or on stdin.")
    return line


def _warn_about_requirements() -> None:
    """Warn about anything that would prevent the worker from running pods."""
    from orchestr8.doctor.pairs import WIREGUARD_REMEDY
    from orchestr8.worker import requirements

    try:
        requirements.check()
    except ConfigError as error:
        printing.print_warnings([error.message])
    if os.geteuid() == 0 and (problem := _wireguard_problem()):
        limit = "Without it, only one node of an encrypted cluster runs pods"
        printing.print_warnings([f"WireGuard is unavailable: {problem}. {limit}. To fix this, {WIREGUARD_REMEDY}"])


def _wireguard_problem() -> str:
    import trio

    from orchestr8 import config
    from orchestr8.worker.network.commands import CommandRunner
    from orchestr8.worker.network.overlay.wireguard import WireGuardSupport

    return trio.run(WireGuardSupport(CommandRunner(), config.load_worker().worker.wireguard_program).problem)


def _route_addresses(where: str) -> tuple[str, str]:
    """Return the source and destination addresses of the route to the master, without sending a packet."""
    host, _, port = where.rpartition(":")
    try:
        address_info = socket.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_DGRAM)[0]
        with socket.socket(address_info[0], socket.SOCK_DGRAM) as probe:
            probe.connect(address_info[4])
            return str(probe.getsockname()[0]), str(address_info[4][0])
    except OSError as error:
        raise Failure(
            f"cannot reach {where}: {error.strerror}", "check the address and the network of this host", UNREACHABLE
        ) from error
