"""The `master init` command, which sets up the first master of a new or restored cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import click

from orchestr8.backup.restic.address import is_address
from orchestr8.cli.access.local_master import kubeconfig_option, kubeconfig_path
from orchestr8.cli.hosts.setup.host_setup import open_ports_option, start_option, wants_start
from orchestr8.cli.hosts.setup.public_address import public_address_option
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.objects.operations.rewind import same_instant_option
from orchestr8.cli.output.failures import reporting_errors, require_root, require_writable
from orchestr8.util.linux import require_linux


def restore_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that name a backup and its keys."""
    options = (
        click.option(
            "--restore",
            metavar="FILE|URL",
            callback=_check_backup,
            help="Restore the cluster from this backup or backup target when no master is left.",
        ),
        click.option(
            "--at",
            metavar="TIME",
            help="With --restore URL, first return an S3 bucket with versions to this time, such as '2027-03-01 18:00' "
            "or '2 hours ago'. Use it after an intruder has damaged the backups.",
        ),
        click.option(
            "--target-keys",
            type=click.Path(path_type=Path, exists=True),
            metavar="PATH",
            help="Keys for --restore URL: a file of NAME=VALUE lines, or a directory with a file for each key; "
            "default: the AWS_* environment variables.",
        ),
        click.option(
            "--recovery-key-file", type=read_text, metavar="FILE", help="File with the recovery key for --restore."
        ),
        click.option(
            "--replace-keys",
            is_flag=True,
            help="With --restore, after a compromise: replace the CA, the recovery key and all tokens, and list the "
            "Secrets that you must change.",
        ),
    )
    for option in reversed(options):
        command = option(command)
    return command


def _check_backup(context: click.Context, parameter: click.Parameter, restore: str | None) -> str | None:
    if restore is not None and not is_address(restore) and not Path(restore).is_file():
        raise click.UsageError(f"--restore: the file {restore!r} does not exist; for a directory, write file:///path")
    return restore


def _check_drill(restore: str | None, *, refused: bool) -> None:
    if restore is None or not is_address(restore):
        raise click.UsageError("--drill needs --restore URL, the address of the backup target")
    if refused:
        raise click.UsageError(
            "--drill cannot be combined with --force, --no-start, --data-dir, --config or --public-address"
        )


def _await_restore(context: click.Context, parameter: click.Parameter, is_set: bool) -> None:
    if is_set:
        from orchestr8.cli.hosts.setup.init_restore import await_restore

        with reporting_errors(api_hints=False):
            await_restore(with_report=True)
        context.exit()


@click.command(
    epilog="""\b
Examples (as root):
  ./orchestr8 master init                                # Start a cluster and print join commands
  ./orchestr8 master init --worker                       # Also run pods on this host
  ./orchestr8 master init --address 10.0.0.1 --no-start  # Set up without starting, to edit settings
  ./orchestr8 master init --restore URL --worker         # Bring back a lost cluster with its data
  ./orchestr8 master init --restore URL --drill          # Test the backups on a spare host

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
@open_ports_option
@click.option("--no-tokens", is_flag=True, help="Do not create join tokens for other hosts.")
@click.option(
    "--member", "members", multiple=True, metavar="NAME=HOST:PORT", help="Name and address of each other master."
)
@click.option(
    "--data-dir", type=click.Path(path_type=Path), help="State directory; default: /var/lib/orchestr8/master."
)
@click.option("--config", type=click.Path(path_type=Path), help="File to write; default: /etc/orchestr8/master.toml.")
@kubeconfig_option
@restore_options
@click.option("--recovery-key", metavar="KEY", help="Recovery key for --restore; default: this host's key, or prompt.")
@click.option(
    "--with-volumes",
    is_flag=True,
    help="With --restore, also restore the volumes from the backup target; --worker and --start imply it.",
)
@same_instant_option
@click.option(
    "--drill", is_flag=True, help="With --restore URL, test the backups on this spare host, cut off from production."
)
# the last step of `cluster create --restore`
@click.option("--await-restore", is_flag=True, hidden=True, expose_value=False, callback=_await_restore)
@click.option("--force", is_flag=True, help="With --restore, move existing data aside.")
def init(
    name: str | None,
    address: str | None,
    public_address: str | None,
    also_worker: bool,
    start: bool | None,
    open_ports: bool | None,
    no_tokens: bool,
    members: tuple[str, ...],
    data_dir: Path | None,
    config: Path | None,
    kubeconfig: str | None,
    restore: str | None,
    at: str | None,
    with_volumes: bool,
    same_instant: bool,
    target_keys: Path | None,
    recovery_key: str | None,
    recovery_key_file: str | None,
    replace_keys: bool,
    force: bool,
    drill: bool,
) -> None:
    """Set up the first master of a cluster.

    This creates the CA, the configuration, a kubeconfig and join tokens for other hosts. With --restore, the cluster is
    restored from a backup and keeps its CA, objects and names. This host is then the only master until the others
    rejoin. With --worker too, the command returns once the volumes are restored and the applications run.
    """
    if at is not None and (restore is None or drill):
        refusal = "--at writes to the target, which a drill never does: omit --at to test the newest backups"
        raise click.UsageError(refusal if drill else "--at needs --restore")
    if restore is None and (with_volumes or target_keys):
        raise click.UsageError("--with-volumes and --target-keys need --restore")
    if restore is None and same_instant:
        raise click.UsageError("--same-instant needs --restore")
    if drill:
        _check_drill(restore, refused=bool(force or start is False or data_dir or config or public_address))
        also_worker = True
    if replace_keys and (restore is None or drill):
        raise click.UsageError("--replace-keys needs --restore, and cannot be combined with --drill")
    if restore is not None and members:
        raise click.UsageError("--member cannot be combined with --restore, which takes the members from the backup")
    if members and also_worker:
        raise click.UsageError("--worker needs a quorum: omit --member; other masters can join without it")
    with reporting_errors(api_hints=False):
        from orchestr8 import config as configuration
        from orchestr8.cli.hosts.setup.first_master import MasterOptions, refuse_drill_host

        require_linux()
        if not drill:
            refuse_drill_host()
        file = config or configuration.CONFIG_DIR / "master.toml"
        # Use the settings of an existing file, or else the defaults.
        existing = configuration.load_master(file) if file.exists() else configuration.MasterSettings()
        # Unless it is asked to, a restore does not start the master, so that its settings can be edited first.
        requested = False if restore is not None and start is None and not also_worker else start
        options = MasterOptions(
            name=name,
            address=address,
            public_address=public_address,
            also_worker=also_worker,
            starts=wants_start(requested, both_roles=also_worker, has_custom_paths=bool(data_dir or config)),
            open_ports=open_ports,
            with_tokens=not no_tokens,
            file=file,
            directory=data_dir or Path(existing.master.data_dir),
            has_custom_directory=data_dir is not None,
            kubeconfig=kubeconfig_path(kubeconfig),
        )
        if options.starts:
            require_root("master init")
        require_writable(file.parent, options.directory)
        if restore is None:
            from orchestr8.cli.hosts.setup.init_new import create_cluster

            create_cluster(options, existing, members)
        else:
            from orchestr8.cli.hosts.setup.init_drill import run_drill
            from orchestr8.cli.hosts.setup.init_restore import restore_cluster
            from orchestr8.cli.hosts.setup.restore_source import RestoreSource

            source = RestoreSource(
                restore,
                target_keys,
                recovery_key_file or recovery_key,
                at,
                same_instant=same_instant,
                replaces_keys=replace_keys,
            )
            if drill:
                run_drill(options, source)
            else:
                restore_cluster(options, source, with_volumes=with_volumes, force=force)
