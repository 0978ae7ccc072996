"""The `deploy` command, which takes a directory or a branch with a Dockerfile, or a Compose file, to a URL."""

from __future__ import annotations

import dataclasses
import math
import os
from pathlib import Path
from typing import Any

import click
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.application import UPDATE_SECONDS_MAX, ApplicationSource, ComposeOptions, UpdateOptions
from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.applications.git_release import DEFAULT_PREVIEWS, PREVIEWS_MAX, FollowRequest, GitBuild, GitLocation
from orchestr8.applications.objects import ApplicationOrigin, ApplicationVolume, DeployOptions
from orchestr8.applications.origin import dockerfile_name
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.app_releases import describe_commit
from orchestr8.cli.applications.builds.images import BuildRequest
from orchestr8.cli.applications.builds.secrets import build_secret_files, read_build_secrets
from orchestr8.cli.applications.databases.lookup import database_variables
from orchestr8.cli.applications.deploy.application import deploy_application
from orchestr8.cli.applications.deploy.branch import check_not_duplicate, follow_branch, is_git_url, parse_secret_keys
from orchestr8.cli.applications.deploy.deleted_data import deleted_data_option
from orchestr8.cli.applications.deploy.env_files import with_env_files
from orchestr8.cli.applications.deploy.hosts import parse_hosts, redirect_option
from orchestr8.cli.applications.deploy.lookup import ApplicationLookup, directory_name, is_project
from orchestr8.cli.applications.deploy.origin import commit_id, directory_origin
from orchestr8.cli.applications.deploy.source_options import remembered_options, upload_source
from orchestr8.cli.applications.deploy.starter import ensure_dockerfile, with_procfile
from orchestr8.cli.applications.source_requests import default_source_name
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.create.new_objects import container_name_for
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.compose.objects import object_name

_BUILD_OPTIONS = ("build_arg", "build_secret", "target", "write_dockerfile")
_BRANCH_OPTIONS = ("branch", "path", "secret", "previews", "max_previews")
_REMOVABLE = ("release_command", "dockerfile", "target", "service")
_REMOVABLE_FROM_BRANCH = ("branch", "path", "secret", "previews")
_REMOVABLE_LISTS = ("build_arg", "build_secret", "file", "profile", "env_file")
_CONTAINER_OPTIONS = (
    "env",
    "env_from",
    "database",
    "volume",
    "storage_class",
    "ephemeral_path",
    "replicas",
    "health_path",
    "release_command",
    *_BUILD_OPTIONS,
)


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
@click.option("--name", metavar="NAME", help="Application name; default: the directory or image name.")
@click.option("--port", type=click.IntRange(1, 65535), metavar="PORT", help="Container port; default: from EXPOSE.")
@click.option(
    "-e",
    "--env",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set an environment variable; without =VALUE, use your shell's value.",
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
@click.option("--storage-class", metavar="CLASS", help="Storage class of the volume; default: one with snapshots.")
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
@click.option("--health-path", metavar="URLPATH", help="A pod is ready when this responds; default: HEALTHCHECK.")
@click.option(
    "--release-command", metavar="COMMAND", help="Run this in the new image before its pods start; '' removes it."
)
@click.option("--rehearse/--no-rehearse", default=None, help="Try each release in a copy with the data first.")
@click.option("--rehearse-path", multiple=True, metavar="URLPATH", help="Also request this page in a rehearsal.")
@click.option("--ignore-rehearsal", is_flag=True, help="Roll out this release even if its rehearsal fails.")
@click.option("--again", is_flag=True, help="Release this version even if it was rolled back, or has failed.")
@click.option("--image", metavar="IMAGE", help="Deploy this image instead of building a directory.")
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
    help="How often to check the source for updates; default: 1m for a git URL, and 0 (never) for images.",
)
@click.option("--min-age", metavar="TIME", help="With --every, how long a tag's new digest waits; default: 0.")
@click.option("--watch", metavar="TIME", help="Undo each release whose error rate rises within this time; 0 stops.")
@click.option(
    "--previews",
    multiple=True,
    metavar="PATTERN",
    help="With a URL, run each matching branch in a copy of the namespace.",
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
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait after the build.")
@with_change_options
@with_cluster
def deploy(cluster: Cluster, location: Path | str | None, sender: ChangeSender, timeout: str, **options: Any) -> None:
    """Build a directory or branch and serve it over HTTPS.

    A node builds the Dockerfile, so you need no registry or container engine. If the directory has a Compose file, its
    services are deployed instead. Run the command again for a rolling update. Omitted options are kept, and an empty
    value removes a build, Compose or git option.

    With the URL of a git repository, the cluster releases each new commit of the branch, until you run
    `orchestr8 source remove NAME`.
    """
    wait_seconds, image = duration_seconds(timeout), options["image"]
    url, directory = (location, None) if isinstance(location, str) else ("", location)
    may_be_empty = (*_REMOVABLE, *(_REMOVABLE_FROM_BRANCH if url else ()))
    for name in (name for name, value in options.items() if value == "" and name not in may_be_empty):
        raise click.UsageError(f"{_flag(name)} must not be empty")
    options["host"] = parse_hosts(options["host"], options["redirect"])
    options["rehearse_paths"] = tuple(filter(None, options["rehearse_path"])) if options["rehearse_path"] else None
    if options["rehearse_paths"] and options["rehearse"] is None:
        options["rehearse"] = True
    times = {name: _parse_seconds(options, name) for name in ("every", "min_age", "watch")}
    options["updates"] = UpdateOptions(None if url else times["every"], times["min_age"], times["watch"])
    if url:
        _deploy_branch(cluster, sender, url, options, wait_seconds)
        return
    _refuse(options, _BRANCH_OPTIONS, "a directory or an image: specify the URL of a git repository")
    if any(options["file"]):
        _refuse(options, ("image", "dockerfile"), "a Compose file")
    elif (directory is None) == (image is None):
        raise click.UsageError("specify either a directory, such as `.`, a git URL or --image")
    if image is None:
        _deploy_directory(cluster, sender, directory, options, wait_seconds)
        return
    _refuse(options, ("service", "profile"), "a single container")
    _refuse(options, ("dockerfile", *_BUILD_OPTIONS, "no_cache", "local"), "--image")
    if "@" in image and times["every"]:
        raise click.UsageError("--every follows a tag: remove the digest from --image")
    request = _release_request(
        cluster, object_name(container_name_for(image)), _image_origin(image), options, wait_seconds
    )
    deploy_application(
        cluster, sender, replace(request, source=ApplicationSource(image=image)), None, options["deleted_data"]
    )


def _deploy_directory(
    cluster: Cluster, sender: ChangeSender, given: Path | None, options: dict[str, Any], wait_seconds: float
) -> None:
    directory = given or Path(next(filter(None, options["file"]))).parent
    origin = directory_origin(directory)
    lookup = ApplicationLookup(cluster, directory, origin, options)
    if app := lookup.find():
        cluster.namespace = app.namespace
        options |= remembered_options(cluster, app, directory, options)
    if app and lookup.is_decided(app):
        options["name"], cluster.explicit_namespace = app.given_name, app.namespace
    if not sender.is_dry and (app is None or lookup.is_default(app)):
        lookup.record()
    env_files = options["env_file"]
    options |= {name: tuple(filter(None, options[name])) for name in _REMOVABLE_LISTS}
    options["local"] = bool(options["local"])
    if is_project(directory, options):
        from orchestr8.cli.applications.deploy.compose import ProjectOptions, deploy_project

        _refuse(options, _CONTAINER_OPTIONS, "a Compose file: set it in that file, or add --dockerfile Dockerfile")
        chosen = ProjectOptions(**{field.name: options[field.name] for field in dataclasses.fields(ProjectOptions)})
        deploy_project(
            cluster, sender, given, chosen, wait_seconds, source=upload_source(directory, origin, options, None)
        )
        return
    _refuse(options, ("service", "profile"), "a single container")
    origin = replace(origin, dockerfile=dockerfile_name(options["dockerfile"]))
    request = _release_request(
        cluster, directory_name(directory), origin, options | {"env_file": env_files}, wait_seconds
    )
    build = _build_request(request.application.name, directory, options)
    if options["dockerfile"] in (None, "", "Dockerfile"):
        ensure_dockerfile(directory, is_confirmed=options["write_dockerfile"], dry_run=sender.is_dry)
        request = with_procfile(request, directory, app.spec.workers if app else ())
    source = upload_source(directory, origin, options, build.name)
    request = replace(request, source=source, change_cause=describe_commit(directory))
    deploy_application(cluster, sender, request, build, options["deleted_data"])


def _deploy_branch(
    cluster: Cluster, sender: ChangeSender, url: str, options: dict[str, Any], wait_seconds: float
) -> None:
    _refuse(options, ("image", "local", "min_age", "write_dockerfile"), "a git URL, which the cluster builds")
    if sender.is_dry:
        raise click.UsageError("--dry-run does not apply to a git URL: preview a checkout with `orchestr8 deploy DIR`")
    every = options["every"] and int(duration_seconds(options["every"]))
    if every is not None and every < limits.SOURCE_EVERY_SECONDS_MIN:
        raise click.UsageError(
            f"--every must be at least {limits.SOURCE_EVERY_SECONDS_MIN}s. To stop following the branch: "
            "orchestr8 source remove NAME"
        )
    location = GitLocation(
        url=url, branch=options["branch"], path=options["path"], secret=options["secret"], every_seconds=every
    )
    arguments = {"build_arg": filter(None, options["build_arg"])}
    build = GitBuild(
        dockerfile=options["dockerfile"],
        target=options["target"],
        args=_parse_variables(arguments, "build_arg") if options["build_arg"] else None,
        secrets=parse_secret_keys(options["build_secret"]) if options["build_secret"] else None,
    )
    if not (options["host"].main or any(map(options.get, ("name", "branch", "path", "dockerfile", "target", "file")))):
        check_not_duplicate(cluster, url, default_source_name(url))
    request = _release_request(cluster, default_source_name(url), None, options, wait_seconds)
    # No later release can read this computer's files again.
    request = replace(request, application=replace(request.application, env_file_paths=()))

    def release(cluster: Cluster, request: ReleaseRequest) -> None:
        chosen = {name: options[name] for name in ("no_cache", "max_previews")}
        if options["previews"]:
            first, *others = [*filter(None, options["previews"])] or [""]
            chosen |= {"previews": first, "other_previews": tuple(others)}
        if options["file"] or options["profile"] or options["service"]:
            service = options["service"] or ""
            chosen["compose"] = ComposeOptions(files=options["file"], profiles=options["profile"], service=service)
        follow_branch(cluster, FollowRequest(location=location, release=request, build=build, **chosen))

    deploy_application(cluster, sender, request, None, options["deleted_data"], release)


def _release_request(
    cluster: Cluster, default_name: str, origin: ApplicationOrigin | None, options: dict[str, Any], wait_seconds: float
) -> ReleaseRequest:
    app = DeployOptions(
        name=options["name"] or default_name,
        namespace=cluster.namespace,
        image=options["image"] or "",
        port=options["port"],
        host=options["host"].main,
        other_hosts=options["host"].added,
        redirected_hosts=options["host"].redirected,
        removed_hosts=options["host"].removed,
        env=_parse_variables(options, "env"),
        env_secrets=options["env_from"],
        databases=database_variables(cluster, options["database"]),
        volume=_parse_volume(options["volume"], options["storage_class"]),
        ephemeral_paths=tuple(filter(None, options["ephemeral_path"])) if options["ephemeral_path"] else None,
        replicas=options["replicas"],
        health_path=options["health_path"] or "",
        rehearse=options["rehearse"],
        rehearse_paths=options["rehearse_paths"],
        origin=origin,
        is_name_implied=not options["name"],
    )
    return ReleaseRequest(
        application=with_env_files(app, [each or os.devnull for each in options["env_file"]]),
        release_command=options["release_command"] and options["release_command"].strip(),
        ignore_rehearsal=options["ignore_rehearsal"],
        again=options["again"],
        updates=options["updates"],
        timeout_seconds=wait_seconds,
    )


def _image_origin(image: str) -> ApplicationOrigin:
    try:
        return ApplicationOrigin(repository=parse(image).name)
    except InvalidImageName as error:
        raise Failure(f"--image: {error.message}", exit_code=2) from error


def _build_request(name: str, directory: Path, options: dict[str, Any]) -> BuildRequest:
    return BuildRequest(
        name=name,
        directory=directory,
        dockerfile=Path(options["dockerfile"]) if options["dockerfile"] else None,
        args=_parse_variables(options, "build_arg"),
        secrets=read_build_secrets(options["build_secret"]),
        secret_files=tuple(build_secret_files(options["build_secret"])),
        target=options["target"] or "",
        local=options["local"],
        no_cache=options["no_cache"],
        commit=commit_id(directory),
    )


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _refuse(options: dict[str, Any], names: tuple[str, ...], target: str) -> None:
    for name in filter(options.get, names):
        raise click.UsageError(f"{_flag(name)} does not apply to {target}")


def _parse_seconds(options: dict[str, Any], name: str) -> int | None:
    if options[name] is not None and duration_seconds(options[name]) > UPDATE_SECONDS_MAX:
        raise click.UsageError(f"{_flag(name)} must be at most {UPDATE_SECONDS_MAX // 86_400}d")
    return None if options[name] is None else math.ceil(duration_seconds(options[name]))


def _parse_variables(options: dict[str, Any], option: str) -> dict[str, str]:
    variables = {}
    for name, equals, value in (each.partition("=") for each in options[option]):
        if not equals and name not in os.environ:
            raise click.UsageError(f"{_flag(option)} {name}: write NAME=VALUE, or set the variable in your shell")
        variables[name] = value if equals else os.environ[name]
    return variables


def _parse_volume(texts: tuple[str, ...], storage_class: str | None) -> ApplicationVolume | None:
    if len(texts) > 1:
        raise click.UsageError("pass one --volume at a time, such as uploads:/uploads; earlier volumes are kept")
    if not texts:
        if storage_class:
            raise click.UsageError("--storage-class requires --volume")
        return None
    name, _, rest = texts[0].partition(":")
    if name.startswith("/") or not rest.startswith("/"):
        name, rest = "", texts[0]
    path, _, size = rest.partition(":")
    return ApplicationVolume(path=path, name=name, size=size, storage_class=storage_class or "")
