"""Run master and worker, for `orchestr8 up`, `master` and `worker`, and stop a worker.

Flags become settings here. What a role does stands in master/main.py, worker/main.py and up.py.
"""

from __future__ import annotations

import functools
import gc
import json
import os
import select
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from orchestr8.cli import advice
from orchestr8.cli.cluster import Cluster, reporting_errors
from orchestr8.cli.failures import TIMED_OUT, Failure, needs_root
from orchestr8.cli.local_master import (
    kubeconfig_document,
    kubeconfig_hints,
    kubeconfig_option,
    kubeconfig_path,
    local_authorities,
)
from orchestr8.cli.verbs import masters
from orchestr8.cli.verbs.init import init
from orchestr8.cli.verbs.recover import recover
from orchestr8.client.access import default_kubeconfig
from orchestr8.errors import ConfigError, Orchestr8Error
from orchestr8.names import host_name

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings, WorkerSettings
    from orchestr8.pki.kubeconfig import MergedKubeconfig
    from orchestr8.supervise import Lifetime

F = TypeVar("F", bound=Callable[..., Any])


def _settings(command: F) -> F:
    """Add the options that every daemon has."""
    for option in (
        click.option(
            "--set", "pairs", multiple=True, metavar="KEY=VALUE", help="Set any setting: master.api_port=6444."
        ),
        click.option(
            "--log-level",
            type=click.Choice(("debug", "info", "warning", "error")),
            help="Least severe messages to log.",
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
  orchestr8 up                          a cluster of this host; ^C stops it, its pods run on
  orchestr8 up --data-dir /tmp/o8       somewhere else
Then: orchestr8 example > web.yaml && orchestr8 apply -f web.yaml --wait
"""
)
@_settings
@kubeconfig_option
def up(kubeconfig: str | None, name: str | None, data_dir: Path | None, **options: Any) -> None:
    """Run master and worker in one process: a cluster of one host."""
    needs_root("up")
    with reporting_errors(of_api=False):
        from orchestr8 import config
        from orchestr8.cli.host import sudo_user
        from orchestr8.cli.host.installation import prepare_for_up
        from orchestr8.master import state_lock

        with _loading_role():
            from orchestr8.up import run_up

        host = name or host_name()
        base = data_dir or config.STATE_DIR
        if state_lock.is_held(base / "master"):  # checked first, so that the running master's files stay unchanged
            raise ConfigError(f"a master runs on {base / 'master'} already; to see its cluster: orchestr8 status")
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
                adopt = advice.as_root(f"{advice.program()} master init --worker")
                notes.append(f"To keep this cluster running after a reboot, or to add hosts:  {adopt}")

        async def role(lifetime: Lifetime) -> None:
            await run_up(master, worker, path, lifetime, functools.partial(_at_ready, notes=notes), before_start)

        click.echo("starting a cluster of this host ...", err=True)
        _run(role, load, master.master.stop_grace_seconds, role="up", node=host)


def _at_ready(added: MergedKubeconfig, notes: list[str]) -> None:
    """Print the first steps. A link to log in goes only to a terminal, because a log would keep it."""
    if not sys.stderr.isatty():
        _print_first_steps(added, "  orchestr8 dashboard", notes)
        return

    def print_with_link() -> None:
        from orchestr8.cli.verbs.dashboard import link_line

        with closing(Cluster([added.path], added.context, None)) as cluster:
            _print_first_steps(added, link_line(cluster), notes)

    threading.Thread(target=print_with_link, daemon=True).start()  # this thread has to answer the request


def _print_first_steps(added: MergedKubeconfig, dashboard_line: str, notes: list[str]) -> None:
    """Print what a newcomer types next."""
    lines = [
        "",
        *kubeconfig_hints(added, default_kubeconfig()),
        "orchestr8 is ready. In another terminal:",
        "  orchestr8 status",
        "  orchestr8 example > web.yaml",
        "  orchestr8 apply -f web.yaml --wait",
        dashboard_line,
        *notes,
        "^C stops orchestr8; its pods run on.",
        "",
    ]
    click.echo("\n".join(lines), err=True)


@click.group(
    invoke_without_command=True,
    epilog="""\b
Examples:
  orchestr8 master init                                    the first master; prints the lines with which others join
  orchestr8 master init --restore FILE --address 10.0.0.1  the cluster of a backup, where none is left
  orchestr8 master                                         run it (systemd does that)
  orchestr8 master list                                    who leads, who votes, how far each of them is
  orchestr8 master add m4 10.0.0.4                         and prints the line with which m4 joins
""",
)
@_settings
@click.pass_context
def master(ctx: click.Context, /, **options: Any) -> None:
    """Run a master, or list and change the masters."""
    if ctx.invoked_subcommand is not None:
        return
    with reporting_errors(of_api=False):
        from orchestr8 import config

        load = functools.partial(
            config.load_master, options["config"], flags=_flags("master", options, name=options["name"])
        )
        settings = load()
        with _loading_role():  # after the settings, so that a mistake in them is reported at once
            from orchestr8.master.main import run_master

        async def role(lifetime: Lifetime) -> None:
            (Path(settings.master.data_dir) / config.UP_FILE).unlink(
                missing_ok=True
            )  # `orchestr8 up` left it, and it is no longer true
            await run_master(settings, lifetime)

        _run(role, load, settings.master.stop_grace_seconds, role="master", node=settings.master.name)


for _command in (init, *masters.COMMANDS, recover):
    master.add_command(_command)


@click.group(
    invoke_without_command=True,
    epilog="""\b
Examples:
  orchestr8 join 10.0.0.1:7443 o8.k3f9xw.2vq...     first, once
  orchestr8 worker                                  run it (systemd does that)
  orchestr8 worker stop --shutdown                  before the host goes down, where systemd does not run
""",
)
@_settings
@click.pass_context
def worker(ctx: click.Context, /, **options: Any) -> None:
    """Run a worker, which runs pods through Podman, or stop the one of this host."""
    if ctx.invoked_subcommand is not None:
        return
    needs_root("worker")
    with reporting_errors(of_api=False):
        from orchestr8 import config

        load = functools.partial(
            config.load_worker, options["config"], flags=_flags("worker", options, name=options["name"])
        )
        settings = load()
        with _loading_role():
            from orchestr8.worker.main import run_worker

        async def role(lifetime: Lifetime) -> None:
            await run_worker(settings, lifetime)

        _run(role, load, settings.worker.stop_grace_seconds, role="worker", node=settings.worker.name)


@contextmanager
def _loading_role() -> Iterator[None]:
    """Import a role's code out of the garbage collector's sight: it stays for good, and to walk it is a tenth of the
    start. On a slow host the import alone can exceed systemd's start timeout."""
    gc.disable()
    try:
        from orchestr8 import config, supervise

        with supervise.extended_start_timeout(config.systemd_environment().notify_socket):
            yield
    finally:
        gc.freeze()
        gc.enable()


def _run(
    run: Callable[[Lifetime], Awaitable[None]],
    load: Callable[[], MasterSettings | WorkerSettings],
    grace_seconds: float,
    /,
    **bound: str,
) -> None:
    """Run a role until it ends. ``load`` reads its settings, again on each SIGHUP for the log level.

    At a terminal SIGHUP stops the role, because the terminal has gone.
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
        # Root may do everything, so an operation that is refused to root is a defect and not the user's mistake.
        _, bugs = group.split((Orchestr8Error, PermissionError) if os.geteuid() else Orchestr8Error)
        if bugs is not None:
            raise
        raise _innermost_error(group) from group


def _innermost_error(group: ExceptionGroup[Exception]) -> Exception:
    """Return the error inside the groups that nurseries wrap around it."""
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
    """Parse ``master.api_port=6444`` and the like. A value is JSON if it can be, else text.

    Settings that only the other role has are left out.
    """
    from orchestr8.config import MasterSettings, WorkerSettings

    sections = (MasterSettings if section == "master" else WorkerSettings).__struct_fields__
    other_sections = (WorkerSettings if section == "master" else MasterSettings).__struct_fields__
    settings = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or "." not in key:
            raise click.UsageError(f"--set {pair}: write SECTION.KEY=VALUE")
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
  orchestr8 worker stop               its pods run on
  orchestr8 worker stop --shutdown    before the host goes down, where systemd does not run
"""
)
@click.option("--shutdown", is_flag=True, help="Stop the pods first, in order, because the host is about to shut down.")
@click.option(
    "--timeout", "timeout_seconds", default=600, show_default=True, help="How many seconds to wait until it has ended."
)
@click.option("--config", type=click.Path(path_type=Path), help="Configuration file (TOML) of the worker.")
def stop(shutdown: bool, timeout_seconds: int, config: Path | None) -> None:
    """Stop the worker of this host."""
    with reporting_errors(of_api=False):
        from orchestr8.config import load_worker
        from orchestr8.worker import lifecycle

        run_dir = Path(load_worker(config).worker.run_dir)
        pid = lifecycle.running_pid(run_dir)
        if not pid:
            raise Failure("no worker runs on this host", "see: systemctl status orchestr8-worker")
        process = os.pidfd_open(pid)
        if shutdown:
            lifecycle.mark_shutdown(run_dir)
        signal.pidfd_send_signal(process, signal.SIGTERM)
        if not select.select([process], [], [], timeout_seconds)[0]:
            raise Failure(f"the worker (pid {pid}) has not ended in {timeout_seconds} s", "see its log", TIMED_OUT)
        click.echo("worker stopped" + (", its pods as well" if shutdown else "; its pods run on"))
