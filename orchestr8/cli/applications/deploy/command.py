"""The `deploy` command, which takes a directory or a branch with a Dockerfile, or a Compose file, to a URL.

To add an option, declare it here and put its value in the request. If it is a field of ReleaseRequest or DeployOptions,
it then reaches the leader from every source. request.py refuses it for the sources to which it does not apply.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from orchestr8.api.application import UpdateOptions
from orchestr8.applications.git_release import DEFAULT_PREVIEWS, PREVIEWS_MAX, GitLocation
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.builds.secrets import parse_build_secrets
from orchestr8.cli.applications.deploy.application import deploy_image
from orchestr8.cli.applications.deploy.deleted_data import deleted_data_option
from orchestr8.cli.applications.deploy.hosts import parse_hosts, redirect_option
from orchestr8.cli.applications.deploy.parsing import (
    is_git_url,
    not_empty,
    parse_list,
    parse_seconds,
    parse_secret_keys,
    parse_variables,
    parse_volume,
)
from orchestr8.cli.applications.deploy.repository import deploy_repository
from orchestr8.cli.applications.deploy.request import BuildFlags, ComposeFlags, DeployRequest, GitFlags, check_source
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.transport.cluster import Cluster, duration_seconds


class _DirectoryOrUrl(click.Path):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value if is_git_url(str(value)) else Path(os.fsdecode(super().convert(value, param, ctx)))


@click.command(
    epilog="""\b
Examples:
  orchestr8 deploy . --host shop.example.org  # Build it and serve HTTPS
  orchestr8 deploy .                          # Roll out a new release
  orchestr8 deploy . --host example.org --redirect www.example.org
  orchestr8 deploy . --env-file .env --volume /data:10Gi
  orchestr8 deploy . --release-command 'python manage.py migrate'
  orchestr8 deploy . --dry-run -o yaml        # Only print the objects
  orchestr8 deploy https://git.example.org/shop.git --branch main
  orchestr8 deploy --image nginx:1.27 --port 80
"""
)
@click.argument("location", required=False, metavar="[DIR | URL]", type=_DirectoryOrUrl(True, file_okay=False))
@click.option(
    "--host",
    multiple=True,
    metavar="HOSTNAME",
    help="Serve HTTPS under this host name; HOSTNAME- removes it. To add a name, pass the main name too.",
)
@redirect_option
@click.option(
    "--name", metavar="NAME", callback=not_empty, help="Application name; default: the directory or image name."
)
@click.option("--port", type=click.IntRange(1, 65535), metavar="PORT", help="Container port; default: from EXPOSE.")
@click.option(
    "-e",
    "--env",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set a variable, which is kept in a Secret; without =VALUE, use your shell's value.",
)
@click.option("--env-file", multiple=True, metavar="FILE", help="Keep the variables of this .env file in a Secret.")
@click.option("--env-from", multiple=True, metavar="SECRET", help="Set a variable for each key of this Secret.")
@click.option(
    "--database",
    multiple=True,
    metavar="[VARIABLE=]NAME",
    help="Set DATABASE_URL (for Valkey, REDIS_URL) to the URL of this `orchestr8 database`.",
)
@click.option(
    "--volume",
    multiple=True,
    metavar="MOUNT[:SIZE]",
    help="Mount a persistent volume, such as /data:10Gi. Add more as NAME:MOUNT.",
)
@click.option(
    "--storage-class",
    metavar="CLASS",
    callback=not_empty,
    help="Storage class of the volume; default: one with snapshots.",
)
@deleted_data_option
@click.option(
    "--ephemeral-path",
    multiple=True,
    metavar="MOUNT",
    help="Give this VOLUME of the image no persistent volume, and let its files be lost; '' clears the list.",
)
@click.option(
    "--replicas", type=click.IntRange(1), metavar="N", help="Number of pods; default: 1, or the current number."
)
@click.option("--memory", metavar="SIZE", help="Restart a pod that needs more than this, such as 512Mi; '' removes it.")
@click.option("--cpu", metavar="CORES", help="Slow down a pod that uses more than this, such as 0.5; '' removes it.")
@click.option(
    "--sleep-after",
    metavar="TIME",
    help="Stop after this idle time, until the next request. Previews default to 15m; 0 means never; '' removes it.",
)
@click.option(
    "--health-path",
    metavar="URLPATH",
    callback=not_empty,
    help="A pod is ready when this responds; default: HEALTHCHECK.",
)
@click.option(
    "--release-command", metavar="COMMAND", help="Run this in the new image before its pods start; '' removes it."
)
@click.option("--rehearse/--no-rehearse", default=None, help="Try each release in a copy with the data first.")
@click.option("--rehearse-path", multiple=True, metavar="URLPATH", help="Also request this page in a rehearsal.")
@click.option("--ignore-rehearsal", is_flag=True, help="Roll out this release even if its rehearsal fails.")
@click.option(
    "--calls",
    multiple=True,
    metavar="KIND/NAME",
    help="Also copy this neighbour, such as app/api, into rehearsals and previews; '' clears the list.",
)
@click.option("--again", is_flag=True, help="Release this version even if it was rolled back, or its update failed.")
@click.option("--image", metavar="IMAGE", callback=not_empty, help="Deploy this image instead of building a directory.")
@click.option("--dockerfile", metavar="FILE", help="Dockerfile, relative to DIR. A Compose file is then ignored.")
@click.option(
    "--write-dockerfile", is_flag=True, help="If DIR has none, write one for Python, Node.js or static files."
)
@click.option("--build-arg", multiple=True, metavar="NAME=VALUE", help="Set an ARG of the Dockerfile.")
@click.option(
    "--build-secret",
    multiple=True,
    metavar="id=NAME,src=FILE",
    help="Secret for RUN --mount=type=secret; also id=NAME,env=VARIABLE. With a URL: id=NAME,secret=SECRET,key=KEY.",
)
@click.option("--target", metavar="STAGE", help="Stage of the Dockerfile to build; default: the last one.")
@click.option("--no-cache", is_flag=True, help="Build every step again, with the newest base images.")
@click.option(
    "--local/--no-local", default=None, help="Build with this computer's Podman or Docker instead of on a node."
)
@click.option("--branch", metavar="BRANCH", help="With a URL, the branch to follow; default: the repository's.")
@click.option("--path", metavar="SUBDIR", help="With a URL, the directory to build; default: the root.")
@click.option("--secret", metavar="SECRET", help="With a URL, the Secret with git credentials, as for `source add`.")
@click.option(
    "--every",
    metavar="TIME",
    callback=not_empty,
    help="How often to check the source for updates; default: 1m for a git URL, and 0 (never) for images.",
)
@click.option(
    "--min-age", metavar="TIME", callback=not_empty, help="With --every, how long a tag's new digest waits; default: 0."
)
@click.option(
    "--watch",
    metavar="TIME",
    callback=not_empty,
    help="Undo each release whose error rate rises within this time; 0 stops.",
)
@click.option(
    "--previews",
    multiple=True,
    metavar="PATTERN",
    help="With a URL, run each matching branch in a copy of the application.",
)
@click.option(
    "--max-previews",
    type=click.IntRange(1, PREVIEWS_MAX),
    metavar="N",
    help=f"The most branches that get a preview; default: {DEFAULT_PREVIEWS}.",
)
@click.option("-f", "--file", multiple=True, metavar="FILE", help="Compose file; later ones override earlier ones.")
@click.option("--profile", multiple=True, metavar="NAME", help="Also deploy the Compose services in this profile.")
@click.option("--service", metavar="SERVICE", help="Compose service that receives the requests for --host.")
@click.option(
    "--allow",
    multiple=True,
    metavar="KIND/NAME",
    help="With a URL, let the Compose file use this, such as secret/mail, pvc/media or port/8080; '' clears the list.",
)
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait after the build.")
@with_change_options
@with_cluster
def deploy(
    cluster: Cluster,
    *,
    sender: ChangeSender,
    location: Path | str | None,
    host: tuple[str, ...],
    redirect: tuple[str, ...],
    name: str | None,
    port: int | None,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    env_from: tuple[str, ...],
    database: tuple[str, ...],
    volume: tuple[str, ...],
    storage_class: str | None,
    deleted_data: str | None,
    ephemeral_path: tuple[str, ...],
    replicas: int | None,
    memory: str | None,
    cpu: str | None,
    sleep_after: str | None,
    health_path: str | None,
    release_command: str | None,
    rehearse: bool | None,
    rehearse_path: tuple[str, ...],
    ignore_rehearsal: bool,
    calls: tuple[str, ...],
    again: bool,
    image: str | None,
    dockerfile: str | None,
    write_dockerfile: bool,
    build_arg: tuple[str, ...],
    build_secret: tuple[str, ...],
    target: str | None,
    no_cache: bool,
    local: bool | None,
    branch: str | None,
    path: str | None,
    secret: str | None,
    every: str | None,
    min_age: str | None,
    watch: str | None,
    previews: tuple[str, ...],
    max_previews: int | None,
    file: tuple[str, ...],
    profile: tuple[str, ...],
    service: str | None,
    allow: tuple[str, ...],
    timeout: str,
) -> None:
    """Build a directory or branch and serve it over HTTPS.

    A node builds the Dockerfile, so you need no registry or container engine. If the directory has a Compose file, its
    services are deployed instead. Run the command again for a rolling update. Omitted options are kept, and an empty
    value removes a build, Compose or git option.

    With the URL of a git repository, the cluster releases each new commit of the branch, until you run
    `orchestr8 source remove NAME`.
    """
    url, directory = (location, None) if isinstance(location, str) else ("", location)
    hosts = parse_hosts(host, redirect)
    every_seconds = parse_seconds("--every", every)
    arguments = parse_list(build_arg)
    secrets = parse_list(build_secret)
    request = DeployRequest(
        release=ReleaseRequest(
            application=DeployOptions(
                name=name or "",
                image=image or "",
                port=port,
                host=hosts.main,
                other_hosts=hosts.added,
                redirected_hosts=hosts.redirected,
                removed_hosts=hosts.removed,
                env=parse_variables("--env", env, os.environ),
                env_secrets=env_from,
                volume=parse_volume(volume),
                ephemeral_paths=parse_list(ephemeral_path),
                replicas=replicas,
                memory=memory,
                cpu=cpu,
                health_path=health_path or "",
                rehearse=True if rehearse is None and any(rehearse_path) else rehearse,
                rehearse_paths=parse_list(rehearse_path),
                calls=parse_list(calls),
                sleep_after=sleep_after,
            ),
            release_command=release_command and release_command.strip(),
            ignore_rehearsal=ignore_rehearsal,
            again=again,
            updates=UpdateOptions(
                every_seconds=None if url else every_seconds,
                min_age_seconds=parse_seconds("--min-age", min_age),
                watch_seconds=parse_seconds("--watch", watch),
            ),
            timeout_seconds=duration_seconds(timeout),
        ),
        directory=directory,
        build=BuildFlags(
            dockerfile=dockerfile,
            target=target,
            args=None if arguments is None else parse_variables("--build-arg", arguments, os.environ),
            secrets=None if secrets is None or url else parse_build_secrets(secrets, os.environ),
            secret_keys=None if secrets is None or not url else parse_secret_keys(secrets),
            local=local,
            no_cache=no_cache,
            write_dockerfile=write_dockerfile,
        ),
        compose=ComposeFlags(
            files=parse_list(file), profiles=parse_list(profile), service=service, allow=parse_list(allow)
        ),
        git=GitFlags(
            location=GitLocation(
                url=url,
                branch=branch,
                path=path,
                secret=secret,
                every_seconds=int(duration_seconds(every)) if url and every else None,
            ),
            previews=parse_list(previews),
            max_previews=max_previews,
        ),
        env_files=parse_list(env_file),
        databases=database,
        storage_class=storage_class or "",
        deleted_data=deleted_data,
    )
    check_source(request, is_dry_run=sender.is_dry)
    if url:
        deploy_repository(cluster, sender, request)
    elif image:
        deploy_image(cluster, sender, request)
    else:
        from orchestr8.cli.applications.deploy.directory import deploy_directory

        deploy_directory(cluster, sender, request)
