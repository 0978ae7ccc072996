"""The `up`, `master` and `worker` commands, which run the daemons.

This module turns flags into settings. The daemons themselves are in master/main.py, worker/main.py and up.py.
"""

from __future__ import annotations

import functools
import json
import os
import select
import signal
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from orchestr8.cli.access.local_master import (
    kubeconfig_document,
    kubeconfig_hints,
    kubeconfig_option,
    kubeconfig_path,
    local_authorities,
)
from orchestr8.cli.hosts.local.role_loading import loading_role
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import TIMED_OUT, Failure, reporting_errors, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import ConfigError, Orchestr8Error
from orchestr8.util.names import host_name

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings, WorkerSettings
    from orchestr8.pki.kubeconfig_file import MergedKubeconfig
    from orchestr8.supervise import Lifetime

F = TypeVar("F", bound=Callable[..., Any])


def _with_daemon_options(command: F) -> F:
    """Add the options that all daemons share."""
    for option in (
        click.option(
            "--set",
            "pairs",
            multiple=True,
            metavar="KEY=VALUE",
            help="Override a setting, such as master.api_port=6444.",
        ),
        click.option(
            "--log-level",
            type=click.Choice(("debug", "info", "warning", "error")),
            help="Minimum level of messages to log.",
        ),
        click.option("--data-dir", type=click.Path(path_type=Path), help="State directory."),
        click.option("--address", metavar="IP", help="IP address at which other hosts reach this one."),
        click.option("--name", metavar="NAME", help="Name of this master or node; default: the host name."),
        click.option("--config", type=click.Path(path_type=Path), help="Configuration file (TOML)."),
    ):
        command = option(command)
    return command


@click.command(
    epilog="""\b
Examples (as root):
  orchestr8 up                     # Start the cluster; after Ctrl-C its pods keep running
  orchestr8 up --data-dir /tmp/o8  # Use another state directory

Then deploy an application with `orchestr8 example | orchestr8 apply -f - --wait`.
"""
)
@_with_daemon_options
@kubeconfig_option
def up(kubeconfig: str | None, name: str | None, data_dir: Path | None, **options: Any) -> None:
    """Run a single-host cluster in the foreground.

    The master and the worker run in one process.
    """
    require_root("up")
    with reporting_errors(api_hints=False):
        from orchestr8 import config
        from orchestr8.cli.hosts.local import sudo_user
        from orchestr8.cli.hosts.local.installation import prepare_for_up
        from orchestr8.master.state import lock

        with loading_role():
            from orchestr8.master import optional_features
            from orchestr8.up import run_up

            optional_features.import_if_replaceable()

        host = name or host_name()
        base = data_dir or config.STATE_DIR
        if lock.is_held(base / "master"):  # check first, so that a running master's files are not modified
            raise ConfigError(f"a master is already running in {base / 'master'}; to see its cluster: orchestr8 status")
        prepare_for_up(host, data_dir)
        load = functools.partial(
            config.load_master,
            options["config"],
            flags=_flags("master", options, name=host, data_dir=base / "master"),
        )
        master = load()
        worker = config.load_worker(
            flags={
                "worker.name": host,
                "worker.address": options["address"],
                "worker.data_dir": str(base / "worker"),
                "log.level": options["log_level"],
                **_parse_settings("worker", options["pairs"]),
            }
        )
        path = kubeconfig_path(kubeconfig)
        notes: list[str] = []

        def before_start(settings: MasterSettings) -> None:
            document = kubeconfig_document(settings, None, for_this_host=True, running=False)
            notes.extend(sudo_user.share_kubeconfig(document, path, local_authorities(settings).lineage))
            if data_dir is None and config.SYSTEMD_DIR.is_dir():
                adopt = suggested_commands.as_root(f"{suggested_commands.program()} master init --worker")
                notes.append(f"To keep this cluster running after a reboot, or to add hosts:  {adopt}")

        async def role(lifetime: Lifetime) -> None:
            await run_up(master, worker, path, lifetime, functools.partial(_on_ready, notes=notes), before_start)

        echo("starting a single-host cluster ...", err=True)
        _run_daemon(role, load, master.master.stop_grace_seconds, role="up", node=host)


def _on_ready(added: MergedKubeconfig, notes: list[str]) -> None:
    """Print the first steps. The login link is printed only on a terminal, so that it does not end up in a log."""
    if not sys.stderr.isatty():
        _print_first_steps(added, "  orchestr8 dashboard", notes)
        return

    def print_with_link() -> None:
        from orchestr8.cli.access.dashboard import link_line
        from orchestr8.cli.transport.cluster import Cluster

        with closing(Cluster([added.path], added.context, None)) as cluster:
            _print_first_steps(added, link_line(cluster), notes)

    # the current thread must stay free to serve the request
    threading.Thread(target=print_with_link, daemon=True).start()


def _print_first_steps(added: MergedKubeconfig, dashboard_line: str, notes: list[str]) -> None:
    from orchestr8.client.access import default_kubeconfig

    lines = [
        "",
        *kubeconfig_hints(added, default_kubeconfig()),
        "orchestr8 is ready. In another terminal:",
        "  orchestr8 status",
        "  orchestr8 example > web.yaml",
        "  orchestr8 apply -f web.yaml --wait",
        dashboard_line,
        *notes,
        "Ctrl-C stops orchestr8; its pods keep running.",
        "",
    ]
    echo("\n".join(lines), err=True)


class _MasterGroup(click.Group):
    """A group that imports its subcommands on first use, so that they take no memory in the daemons."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        self._add_commands()
        return super().list_commands(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        self._add_commands()
        return super().get_command(ctx, cmd_name)

    def _add_commands(self) -> None:
        if self.commands:
            return
        from orchestr8.cli.hosts.masters import membership as masters
        from orchestr8.cli.hosts.masters import recover
        from orchestr8.cli.hosts.setup import init

        for command in (init.init, *masters.COMMANDS, recover.recover):
            self.add_command(command)


@click.group(
    cls=_MasterGroup,
    invoke_without_command=True,
    epilog="""\b
Examples:
  orchestr8 master init                                    # Set up the first master
  orchestr8 master init --restore FILE --address 10.0.0.1  # Restore a lost cluster from a backup
  orchestr8 master                                         # Run the master (systemd does this)
  orchestr8 master list                                    # Show roles and replication lag
  orchestr8 master add m4 10.0.0.4                         # Add a master and print its join command
""",
)
@_with_daemon_options
@click.pass_context
def master(ctx: click.Context, /, **options: Any) -> None:
    """Set up, run and manage masters.

    Without a subcommand, run this host's master in the foreground.
    """
    if ctx.invoked_subcommand is not None:
        return
    with reporting_errors(api_hints=False):
        from orchestr8 import config

        load = functools.partial(
            config.load_master, options["config"], flags=_flags("master", options, name=options["name"])
        )
        settings = load()
        with loading_role():  # load the settings first, so that an invalid setting is reported immediately
            from orchestr8.master import optional_features
            from orchestr8.master.main import run_master

            optional_features.import_if_replaceable()

        async def role(lifetime: Lifetime) -> None:
            (Path(settings.master.data_dir) / config.UP_FILE).unlink(
                missing_ok=True
            )  # stale record of an earlier `orchestr8 up`
            await run_master(settings, lifetime)

        _run_daemon(role, load, settings.master.stop_grace_seconds, role="master", node=settings.master.name)


@click.group(
    invoke_without_command=True,
    epilog="""\b
Examples:
  orchestr8 join 10.0.0.1:7443 o8.k3f9xw.2vq...  # Join the cluster first
  orchestr8 worker                               # Run the worker (systemd does this)
  orchestr8 worker stop --shutdown               # Stop it before a shutdown, on hosts without systemd
""",
)
@_with_daemon_options
@click.pass_context
def worker(ctx: click.Context, /, **options: Any) -> None:
    """Run or stop this host's worker.

    Without a subcommand, run the worker in the foreground. It runs pods with Podman.
    """
    if ctx.invoked_subcommand is not None:
        return
    require_root("worker")
    with reporting_errors(api_hints=False):
        from orchestr8 import config

        load = functools.partial(
            config.load_worker, options["config"], flags=_flags("worker", options, name=options["name"])
        )
        settings = load()
        with loading_role():
            from orchestr8.worker.main import run_worker

        async def role(lifetime: Lifetime) -> None:
            await run_worker(settings, lifetime)

        _run_daemon(role, load, settings.worker.stop_grace_seconds, role="worker", node=settings.worker.name)


def _run_daemon(
    run: Callable[[Lifetime], Awaitable[None]],
    load: Callable[[], MasterSettings | WorkerSettings],
    grace_seconds: float,
    /,
    **bound: str,
) -> None:
    """Run a daemon until it exits. ``load`` reads its settings and is called on SIGHUP to reload the log level.

    On a terminal, SIGHUP stops the daemon instead, because it means that the terminal was closed.
    """
    import trio

    from orchestr8 import logs, supervise
    from orchestr8.config import systemd_environment

    environment = systemd_environment()
    log = load().log
    logs.configure(level=log.level, format=log.format, journal=environment.journal, **bound)

    def reload() -> None:
        logs.set_level(load().log.level)

    main = functools.partial(
        supervise.run_role,
        run,
        environment=environment,
        grace_seconds=grace_seconds,
        reload=None if sys.stderr.isatty() else reload,
    )
    try:
        trio.run(main)
    except ExceptionGroup as group:
        # A PermissionError is the user's mistake only without root. For root it indicates a bug.
        _, bugs = group.split((Orchestr8Error, PermissionError) if os.geteuid() else Orchestr8Error)
        if bugs is not None:
            raise
        raise _innermost_error(group) from group


def _innermost_error(group: ExceptionGroup[Exception]) -> Exception:
    """Unwrap the exception groups that nurseries add."""
    error = group.exceptions[0]
    return _innermost_error(error) if isinstance(error, ExceptionGroup) else error


def _flags(section: str, options: dict[str, Any], **named: Any) -> dict[str, Any]:
    data_dir = named.get("data_dir", options.get("data_dir"))
    return {
        f"{section}.name": named.get("name"),
        f"{section}.address": options["address"],
        f"{section}.data_dir": None if data_dir is None else str(data_dir),
        "log.level": options["log_level"],
        **_parse_settings(section, options["pairs"]),
    }


def _parse_settings(section: str, pairs: tuple[str, ...]) -> dict[str, Any]:
    """Parse settings such as ``master.api_port=6444``. Values are parsed as JSON, or else taken as strings.

    Settings that only apply to the other role are skipped.
    """
    from orchestr8.config import MasterSettings, WorkerSettings

    sections = (MasterSettings if section == "master" else WorkerSettings).__struct_fields__
    other_sections = (WorkerSettings if section == "master" else MasterSettings).__struct_fields__
    settings = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or "." not in key:
            raise click.UsageError(f"--set {pair}: expected SECTION.KEY=VALUE")
        if key.partition(".")[0] in other_sections and key.partition(".")[0] not in sections:
            continue
        try:
            settings[key] = json.loads(value)
        except ValueError:
            settings[key] = value
    return settings


@worker.command(
    epilog="""\b
Examples (as root):
  orchestr8 worker stop             # Stop the worker; its pods keep running
  orchestr8 worker stop --shutdown  # Stop its pods too, before a shutdown without systemd
"""
)
@click.option(
    "--shutdown", is_flag=True, help="Gracefully stop the pods first, because the host is about to shut down."
)
@click.option(
    "--timeout", "timeout_seconds", default=600, show_default=True, help="Seconds to wait for the worker to exit."
)
@click.option("--config", type=click.Path(path_type=Path), help="Configuration file (TOML) of the worker.")
def stop(shutdown: bool, timeout_seconds: int, config: Path | None) -> None:
    """Stop this host's worker."""
    with reporting_errors(api_hints=False):
        from orchestr8.config import load_worker
        from orchestr8.worker import lifecycle

        run_dir = Path(load_worker(config).worker.run_dir)
        pid = lifecycle.running_pid(run_dir)
        if not pid:
            raise Failure("no worker is running on this host", "see: systemctl status orchestr8-worker")
        process = os.pidfd_open(pid)
        if shutdown:
            lifecycle.mark_shutdown(run_dir)
        signal.pidfd_send_signal(process, signal.SIGTERM)
        if not select.select([process], [], [], timeout_seconds)[0]:
            raise Failure(f"the worker (pid {pid}) did not exit within {timeout_seconds} s", "check its log", TIMED_OUT)
        echo("worker stopped" + (", and so did its pods" if shutdown else "; its pods keep running"))
