"""The `kubeconfig` command, which issues a kubeconfig with the local master's CA, or else through the API."""

from __future__ import annotations

import re
import shlex
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING

import click

from orchestr8.cli.access.local_master import (
    kubeconfig_document,
    kubeconfig_hints,
    local_api,
    local_authorities,
    local_master_settings,
)
from orchestr8.cli.options.arguments import option_value
from orchestr8.cli.options.cluster import open_chosen_cluster
from orchestr8.cli.output.failures import Failure, reporting_errors
from orchestr8.cli.output.wrapping import echo
from orchestr8.client.access import default_kubeconfig
from orchestr8.errors import ConfigError, Unavailable

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings


@click.command(
    epilog="""\b
Examples:
  orchestr8 kubeconfig -o ~/.kube/config       # For root on a master, and for emergencies
  orchestr8 kubeconfig --admin jo -o jo.yaml   # For an administrator whose access you can revoke
  orchestr8 kubeconfig --developer jo -n shop  # For a user who deploys and rewinds in one namespace
  orchestr8 kubeconfig --viewer jo > jo.yaml   # For a user with read-only access
  orchestr8 kubeconfig --user jo --group dev   # For a user whose permissions come from roles
  orchestr8 kubeconfig --user jo -n shop       # The same, with shop as the default namespace
  orchestr8 kubeconfig --server https://m1.lan:6443 --server https://m2.lan:6443
"""
)
@click.option(
    "--admin", metavar="NAME", help="Issue it for an administrator (undo with `orchestr8 certificate revoke`)."
)
@click.option(
    "--developer", metavar="NAME", help="Issue it for a developer of the namespace, which is created if needed."
)
@click.option("--viewer", metavar="NAME", help="Issue it for a user who can read everything except Secrets.")
@click.option("--user", metavar="NAME", help="Issue it for a user whose permissions come from role bindings.")
@click.option("--group", "groups", multiple=True, metavar="NAME", help="Group to add the user to.")
@click.option("-n", "--namespace", metavar="NAME", help="Default namespace; only --developer grants access to it.")
@click.option(
    "--server",
    "servers",
    multiple=True,
    metavar="URL",
    help="URL of an API server; default: the cluster's address and all masters.",
)
@click.option(
    "-o",
    "--output",
    "file",
    type=click.Path(path_type=Path),
    help="File to write. It must not exist, unless it is your default kubeconfig, whose other clusters are kept.",
)
@click.option("--force", is_flag=True, help="Overwrite the file, including any other clusters in it.")
@click.option("--data-dir", type=click.Path(path_type=Path), help="State directory of this master.")
@click.option("--config", type=click.Path(path_type=Path, exists=True), help="Configuration file of this master.")
def kubeconfig(
    admin: str | None,
    developer: str | None,
    viewer: str | None,
    user: str | None,
    groups: tuple[str, ...],
    namespace: str | None,
    servers: tuple[str, ...],
    file: Path | None,
    force: bool,
    data_dir: Path | None,
    config: Path | None,
) -> None:
    """Create a kubeconfig for a user."""
    import yaml

    from orchestr8.cli.access import certificate_users as users
    from orchestr8.pki import certificates, kubeconfig_file

    if len([each for each in (admin, developer, viewer, user) if each]) > 1 or (groups and not user):
        raise click.UsageError("specify one of --admin, --developer, --viewer and --user; --group requires --user")
    if namespace is None:
        namespace = option_value("namespace")  # it may also come before the command
    if namespace is not None and not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", namespace):
        raise click.UsageError(f"--namespace {namespace!r} is invalid: use up to 63 lower-case letters, digits and '-'")
    if developer is not None and not (developer and namespace):
        raise click.UsageError("--developer needs a name and a namespace, as in: --developer jo -n shop")
    with reporting_errors(api_hints=False), ExitStack() as cleanup:
        settings = _find_master(config, data_dir, is_required=not (admin or developer or viewer or user))
        if file is not None and not force and _has_content(file) and not kubeconfig_file.is_users_own(file):
            raise Failure(f"{file} already exists", "choose another file, or overwrite it with --force", exit_code=4)
        if settings is None:
            api = (cluster := cleanup.enter_context(closing(open_chosen_cluster()))).api
        else:
            api = cleanup.enter_context(local_api(settings))
        subject = users.new_administrator(admin) if admin else certificates.viewer(viewer) if viewer else None
        if name := developer or user:
            subject = certificates.person(name, groups)
        is_own = file is not None and file.resolve() == default_kubeconfig().resolve()
        if settings is None:
            assert subject is not None
            document = users.request_kubeconfig(cluster, subject, servers)
        else:
            document = kubeconfig_document(settings, subject, servers, for_this_host=is_own)
        # The bindings come last, so that a caller who may not issue certificates changes nothing.
        try:
            if admin and subject:
                users.bind_administrator(api, subject)
            if developer and namespace:
                users.bind_developer(api, developer, namespace)
        except Unavailable as error:
            if settings is None:
                raise
            raise Unavailable(f"this host's master must be running: {error.message}") from error
        if namespace:
            for entry in document["contexts"]:
                entry["context"]["namespace"] = namespace
        if subject is not None:
            users.record_issued(api, document)
            echo(f"To revoke this access:  orchestr8 certificate revoke {shlex.quote(subject.name)}", err=True)
        elif not is_own:
            echo("This is root's kubeconfig. For another user:  orchestr8 kubeconfig --admin NAME", err=True)
        if file is None:
            click.echo(yaml.safe_dump(document, sort_keys=False), nl=False)
            return
        lineage = local_authorities(settings).lineage if settings else ()
        added = kubeconfig_file.merge_into_file(file, document, overwrite=force, lineage=lineage)
    for line in kubeconfig_hints(added, default_kubeconfig()):
        echo(line, err=True)


def _find_master(config: Path | None, data_dir: Path | None, *, is_required: bool) -> MasterSettings | None:
    """Return the settings of this host's master, or None if this user has no access to a CA here."""
    try:
        local_authorities(settings := local_master_settings(config, data_dir))
    except (ConfigError, PermissionError):
        if is_required or config or data_dir:
            raise
        return None
    return settings


def _has_content(file: Path) -> bool:
    """Return whether the path exists and is not an empty file, such as one from `mktemp`."""
    return file.exists() and not (file.is_file() and file.stat().st_size == 0)
