"""The `compose` command, which runs Compose files (docs/reference/compose.md)."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Sequence
from typing import Any

import click
from msgspec.structs import replace

from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.storage.claim import DISCARDED_BY_DOWN
from orchestr8.applications.boundary import Ref
from orchestr8.applications.names import object_name
from orchestr8.applications.plan import WORKLOAD_KINDS
from orchestr8.applications.project_request import UpOptions
from orchestr8.cli.applications.app_releases import run_release
from orchestr8.cli.applications.builds.compose import build_requests, services_without_image
from orchestr8.cli.applications.compose.release import cancel_releases, prepare_release, project_release, show_preview
from orchestr8.cli.applications.compose.status import require_services, service_containers, show_pods
from orchestr8.cli.applications.deploy.branch import warn_if_following
from orchestr8.cli.applications.deploy.deleted_data import IGNORE, deleted_data_option, release_asking_about_data
from orchestr8.cli.applications.project_namespace import project_namespace
from orchestr8.cli.objects.change.data_loss import announce_deletion
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.containers.logs import MAX_LOG_STREAMS, print_all
from orchestr8.cli.objects.workloads.boundaries import read_boundaries
from orchestr8.cli.objects.workloads.compose_project import CLAIM, KINDS, ProjectObjects
from orchestr8.cli.options.arguments import F, ignored_yes_option, option_value, with_cluster_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import reporting_errors
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.compose import convert as converter
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.builds import built_services
from orchestr8.compose.coolify.generated import new_secrets
from orchestr8.compose.coolify.references import site_hosts, with_hosts
from orchestr8.compose.files import Options, ProjectFiles
from orchestr8.compose.inputs_digest import INPUTS_DIGEST
from orchestr8.compose.live import annotation, service_of, services_in
from orchestr8.compose.objects import BIND_SOURCE, Object
from orchestr8.compose.project import load, read_local
from orchestr8.errors import BadRequest, Forbidden, NotFound

# Docker Compose commands that we do not implement, and their replacements.
_REPLACEMENTS = {
    "config": "orchestr8 compose convert",
    "build": "orchestr8 compose up --build",
    "cp": "orchestr8 cp -n PROJECT FILE POD:PATH",
    "exec": "orchestr8 exec -n PROJECT -it deploy/SERVICE -- COMMAND",
    "restart": "orchestr8 rollout restart -n PROJECT deploy/SERVICE",
    "run": "orchestr8 run -n PROJECT -it --rm NAME --image IMAGE",
    "scale": "orchestr8 scale -n PROJECT deploy/SERVICE --replicas N",
    "start": "orchestr8 compose up",
    "stop": "orchestr8 compose down  # keeps the volumes",
}


class _ComposeGroup(click.Group):
    """A group that suggests a replacement for commands that only Docker Compose has."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in _REPLACEMENTS and not ctx.resilient_parsing:
            raise click.UsageError(f"`compose {args[0]}` is not supported: use {_REPLACEMENTS[args[0]]}", ctx)
        return super().resolve_command(ctx, args)


def _with_project_options(*file_flags: str, hidden: bool = True) -> Callable[[F], F]:
    """Add the options that select a project. They may come before the subcommand, as in Docker, or after it."""

    def with_options(command: F) -> F:
        for names, metavar, multiple, text in (
            (
                ("--project-directory", "directory"),
                "DIR",
                False,
                "Base of relative paths; default: the first file's directory.",
            ),
            (("--env-file", "env_files"), "FILE", True, "File with variables to interpolate; default: .env."),
            (("--profile", "profiles"), "NAME", True, "Also run the services in this profile."),
            (("-p", "--project-name", "project"), "NAME", False, "Project name; default: the directory name."),
            ((*file_flags, "--file", "files"), "FILE", True, "Compose file; later ones override earlier ones."),
        ):
            option = click.option(*names, metavar=metavar, multiple=multiple, hidden=hidden, help=text)
            command = option(command)
        return command

    return with_options


def _options() -> Options:
    files, env_files, profiles = (option_value(name) or () for name in ("files", "env_files", "profiles"))
    return Options(files, option_value("project"), option_value("directory"), env_files, profiles, os.environ)


def _project_objects(cluster: Cluster, project: str = "") -> ProjectObjects:
    """Return the project's objects, and switch the cluster connection to the project's namespace."""
    project = project or ProjectFiles(_options()).name
    cluster.namespace = project_namespace(cluster, project)
    return ProjectObjects(cluster, project)


_services = click.argument("services", nargs=-1, metavar="[SERVICE...]")
_timeout = click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait.")
_dry_run = click.option("--dry-run", is_flag=True, help="Show what would change without changing anything.")


@click.group(
    cls=_ComposeGroup,
    epilog="""\b
Examples:
  orchestr8 compose up                          # Run compose.yaml and wait until it is up
  orchestr8 compose -f a.yaml -f b.yaml up web  # Run one service and its dependencies
  orchestr8 compose up --pull always            # Update to the newest images
  orchestr8 compose up --from-docker            # Take over a project that Docker runs here
  orchestr8 compose ps                          # List the pods and their ports
  orchestr8 compose logs -f web
  orchestr8 compose down                        # Remove the project but keep its volumes
  orchestr8 compose convert > app.yaml          # Convert it to manifests
""",
)
@_with_project_options("-f", hidden=False)
@with_cluster_options(hidden=True)
def compose(**_: Any) -> None:
    """Run or convert a Compose or Swarm stack file.

    The project runs in a namespace of the same name.
    """


@compose.command(epilog="Example: orchestr8 compose --profile debug up --remove-orphans")
@_services
@click.option("-d", "--detach", is_flag=True, hidden=True, help="Accepted for compatibility with Docker; always on.")
@click.option("--wait", is_flag=True, hidden=True, help="Accepted for compatibility with Docker; always on.")
@click.option("--remove-orphans", is_flag=True, help="Remove services that are no longer in the files.")
@click.option(
    "--pull",
    type=click.Choice(("always", "missing", "never", "policy")),
    default="policy",
    help="When to pull images; default: as each service's pull_policy says.",
)
@click.option("--force-recreate", is_flag=True, help="Replace the pods even if nothing has changed; data is kept.")
@click.option("--allow-data-loss", is_flag=True, help="Replace pods that keep an image's VOLUME outside any claim.")
@deleted_data_option
@click.option("--build", is_flag=True, help="Build the services that have a `build` section on a node.")
@click.option("--local", is_flag=True, help="With --build, use Docker or Podman on this machine.")
@click.option("--no-cache", is_flag=True, help="With --build, pull the base images and run every step again.")
@click.option("-V", "--renew-anon-volumes", is_flag=True, hidden=True, help="Not supported.")
@click.option(
    "--bind-node",
    metavar="NODE",
    help="Node with the bind mount sources, or `none` to copy them; default: the previous node, or this host.",
)
@click.option("--from-docker", is_flag=True, help="Move the project, with its data, from Docker on this node.")
@click.option("--undo", is_flag=True, help="With --from-docker, stop the project here and start it in Docker again.")
@click.option("-y", "--yes", is_flag=True, help="With --from-docker, do not ask for confirmation.")
@_dry_run
@_timeout
@_with_project_options("-f")
@with_cluster
def up(cluster: Cluster, services: tuple[str, ...], timeout: str, bind_node: str | None, **options: Any) -> None:
    """Create or update the services and wait for them to start."""
    if (options["local"] or options["no_cache"]) and not options["build"]:
        raise click.UsageError("--local and --no-cache require --build")
    if options["renew_anon_volumes"]:
        raise click.UsageError("--renew-anon-volumes is not supported: run `orchestr8 compose down -v SERVICE` first")
    if options["from_docker"]:
        _move_from_docker(cluster, duration_seconds(timeout), options | {"bind_node": bind_node}, services)
        return
    if options["undo"] or options["yes"]:
        raise click.UsageError("--undo and --yes require --from-docker")
    flags = {name: options[name] for name in ("pull", "force_recreate", "allow_data_loss", "remove_orphans")}
    seconds, project = duration_seconds(timeout), load(_options(), services)
    objects = _project_objects(cluster, project.name)
    sources = BindSources(objects.bind_node(bind_node), read_local)
    request = project_release(cluster, project, sources, seconds, up=UpOptions(chosen=services, **flags))
    warn_if_following(cluster, request.application.name)
    names = built_services(project) if options["build"] else services_without_image(objects, project)
    builds = build_requests(
        objects, project, names, _options().env_files, local=options["local"], no_cache=options["no_cache"]
    )
    request = prepare_release(objects, request, builds, dry_run=options["dry_run"])
    if options["dry_run"]:
        request = replace(request, deleted_data="ignore" if options["deleted_data"] == IGNORE else "warn")
        show_preview(objects, ChangeSender(None, "client"), request)
    else:
        release_asking_about_data(cluster, request, options["deleted_data"])
        show_pods(objects, services)


def _move_from_docker(cluster: Cluster, seconds: float, options: dict[str, Any], services: Sequence[str]) -> None:
    from orchestr8.cli.applications.compose.from_docker.command import (
        MoveCommand,  # imported late: it needs ctypes and a Linux host
    )

    others = ("bind_node", "build", "force_recreate", "allow_data_loss", "remove_orphans", "deleted_data")
    flags = [f"--{name.replace('_', '-')}" for name in others if options[name]]
    if given := [*services, *flags, *(["--pull"] if options["pull"] != "policy" else [])]:
        raise click.UsageError(f"--from-docker moves the whole project as it runs on this node: omit {given[0]}")
    name = ProjectFiles(_options()).name
    objects = _project_objects(cluster, name)
    command = MoveCommand(objects, name, seconds, dry_run=options["dry_run"], yes=options["yes"])
    if options["undo"]:
        command.move_back()
    else:
        command.move(load(_options()))


@compose.command(epilog="Example: orchestr8 compose pull && orchestr8 compose up")
@_services
@click.option("--bind-node", metavar="NODE", help="Node with the bind mount sources, as for `up`.")
@_timeout
@_with_project_options("-f")
@with_cluster
def pull(cluster: Cluster, services: tuple[str, ...], timeout: str, bind_node: str | None, **_: Any) -> None:
    """Pull the newest images of the services onto the nodes.

    The next `up` replaces the pods whose image has changed.
    """
    seconds, project = duration_seconds(timeout), load(_options(), services)
    objects = _project_objects(cluster, project.name)
    sources = BindSources(objects.bind_node(bind_node), read_local)
    options = UpOptions(chosen=services, pull="always", only_pull=True)
    request = project_release(cluster, project, sources, seconds, up=options)
    if not objects.has_namespace():
        objects.create_namespace()
    run_release(cluster, request)


@compose.command(epilog="Example: orchestr8 compose ps web")
@_services
@click.option("-a", "--all", is_flag=True, hidden=True, help="Accepted for compatibility with Docker; always on.")
@_with_project_options("-f")
@with_cluster
def ps(cluster: Cluster, services: tuple[str, ...], **_: Any) -> None:
    """List the project's pods and their ports."""
    show_pods(_project_objects(cluster), services)


@compose.command(epilog="Example: orchestr8 compose logs -f --tail 20 web db")
@_services
@click.option("-f", "--follow", is_flag=True, help="Stream new lines from the pods that are currently running.")
@click.option("--tail", type=click.IntRange(min=0), metavar="N", help="Print only the last N lines of each pod.")
@click.option("--since", metavar="TIME", help="Print only lines newer than this, such as 5m or 1h.")
@click.option("-t", "--timestamps", is_flag=True, help="Prefix each line with its timestamp.")
@_with_project_options()
@with_cluster
def logs(cluster: Cluster, services: tuple[str, ...], since: str | None, **options: Any) -> None:
    """Print the logs of the services, prefixed with the pod name."""
    containers = service_containers(_project_objects(cluster), services)
    if not containers:
        raise NotFound(
            f"the project has no pods in {cluster.namespace}: run `orchestr8 compose up -n {cluster.namespace}`"
        )
    if options["follow"] and len(containers) > MAX_LOG_STREAMS:
        raise BadRequest(
            f"cannot follow {len(containers)} pods (the limit is {MAX_LOG_STREAMS}): specify some services"
        )
    query = {
        "follow": options["follow"],
        "tailLines": options["tail"],
        "sinceSeconds": int(duration_seconds(since)) if since else None,
        "timestamps": options["timestamps"],
    }
    sources = [(each.pod["metadata"]["name"], each.spec["name"]) for each in containers]
    for start in range(0, len(sources), MAX_LOG_STREAMS):
        print_all(cluster, sources[start : start + MAX_LOG_STREAMS], query)


@compose.command(epilog="Example: orchestr8 compose down -v")
@_services
@click.option("-v", "--volumes", is_flag=True, help="Also delete the volumes; built-in classes have a trash.")
@click.option("--remove-orphans", is_flag=True, hidden=True, help="Accepted for compatibility with Docker; always on.")
@_dry_run
@_timeout
@ignored_yes_option
@_with_project_options("-f")
@with_cluster
def down(cluster: Cluster, services: tuple[str, ...], volumes: bool, timeout: str, dry_run: bool, **_: Any) -> None:
    """Remove the project or some of its services.

    Volumes are kept unless you pass -v. Bind mounts, and objects that other applications use, are always kept. An
    unfinished `up` or `deploy` is cancelled first.
    """
    seconds, objects = duration_seconds(timeout), _project_objects(cluster)

    def find_objects() -> list[Object]:
        found = objects.of_kinds(*KINDS)
        return _filter_by_service(found, services) if services else [*found, *objects.inspection_pods()]

    found = find_objects()  # a mistyped service must not cancel anything
    with contextlib.suppress(Forbidden):  # the master then refuses to delete the workloads of a running release
        if not dry_run and cancel_releases(objects):
            found = find_objects()
    deadline = cluster.clock.monotonic_seconds() + seconds
    has_objects, found = bool(found), _without_shared(cluster, found)
    claims = [each for each in found if each["kind"] == CLAIM]
    kept = [each for each in claims if not volumes or annotation(each, BIND_SOURCE)]
    discarded = [each for each in claims if each not in kept]
    announce_deletion(cluster, [objects.ref(CLAIM, each["metadata"]["name"]) for each in discarded])
    for each in () if dry_run else discarded:
        _mark_discarded(objects, each)
    objects.delete([each for each in found if each not in kept], deadline, dry_run=dry_run)
    if named := [each["metadata"]["name"] for each in kept if not annotation(each, BIND_SOURCE)]:
        click.echo(f"volumes kept: {', '.join(named)} (-v deletes them)")
    if bound := [each["metadata"]["name"] for each in kept if annotation(each, BIND_SOURCE)]:
        hint = f" (to delete one: orchestr8 delete pvc CLAIM -n {cluster.namespace})" if volumes else ""
        click.echo(f"bind mounts kept: {', '.join(bound)}{hint}")
    if not has_objects:
        click.echo(f"The project has no objects in namespace {cluster.namespace}.", err=True)


def _without_shared(cluster: Cluster, found: list[Object]) -> list[Object]:
    """Return the objects that no other application or workload uses, and name the others."""
    boundaries, unshared = read_boundaries(cluster, found), []
    for each in found:
        ref = Ref(each["kind"], each["metadata"]["name"])
        if users := boundaries.other_users(ref, boundaries.owner_of(ref)):
            click.echo(f"{ref} kept for {', '.join(map(str, users))}")
        else:
            unshared.append(each)
    return unshared


def _mark_discarded(objects: ProjectObjects, claim: Object) -> None:
    """Let the next `up` start with an empty volume. Without the mark it asks first."""
    name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
    patch = {"metadata": {"annotations": {DISCARDED_BY_DOWN: uid}}}
    with contextlib.suppress(Forbidden, NotFound):
        path = objects.cluster.path(objects.ref(CLAIM, name))
        objects.cluster.api.request("PATCH", path, patch, content_type=MERGE_PATCH)


@compose.command(epilog="Example: orchestr8 compose -f stack.yaml -p shop convert | orchestr8 apply -f -")
@_services
@click.option("--bind-node", metavar="NODE", help="Node with the bind mount sources; default: copy them.")
@click.option(
    "-o", "--output", "output_format", type=click.Choice(("yaml", "json")), default="yaml", help="Output format."
)
@_with_project_options("-f")
@with_cluster_options()
def convert(services: tuple[str, ...], bind_node: str | None, output_format: str, **_: Any) -> None:
    """Print the project as Kubernetes manifests.

    The output includes Secrets. This command does not need a cluster.
    """
    with reporting_errors():
        project = load(_options(), services)
        node = "" if bind_node in (None, converter.NO_NODE) else str(bind_node)
        hosts = site_hosts(project, next(iter(project.settings.hosts), "localhost"))
        conversion = converter.convert(with_hosts(project, hosts), BindSources(node, read_local))
    if project.template:
        conversion.keys.extend(new_secrets(project.name, project.template.secrets, {}, os.urandom(32)))
        printing.print_warnings(
            ["each conversion of a template has new passwords, and only `up` or `deploy` serves its sites"]
        )
    printing.print_warnings(conversion.warnings)
    if waiting := [f"services.{name}.depends_on" for name, each in project.services.items() if each["depends_on"]]:
        printing.print_warnings(
            [f"{', '.join(waiting)}: `apply` ignores the start order; only `compose up` honours it"]
        )
    printing.print_warnings(["an image's VOLUME gets a claim only with `compose up`, or if `volumes` lists its path"])
    if any(each["kind"] == "Secret" for each in conversion.objects):
        printing.print_warnings(
            [f"{INPUTS_DIGEST} lets viewers test guesses of a Secret: only `compose up` gives it a key"]
        )
    for each in conversion.externals:
        key = f" with the key {each.item}" if each.item else ""
        printing.print_warnings([f"{each.key}.external: the {each.kind} {each.name} must exist{key}"])
    namespace = option_value("namespace") or object_name(project.name)
    documents = [each | {"metadata": each["metadata"] | {"namespace": namespace}} for each in conversion.objects]
    if not option_value("namespace"):
        documents.insert(0, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    if output_format == "json":
        printing.show_json({"apiVersion": "v1", "kind": "List", "items": documents})
        return
    for document in documents:
        click.echo("---")
        printing.show_yaml(document)


def _filter_by_service(documents: list[Object], services: Sequence[str]) -> list[Object]:
    """Return the objects of the given services, and of the services in their pods. Raises NotFound or BadRequest."""
    pods = [services_in(each["spec"]["template"]) for each in documents if each["kind"] in WORKLOAD_KINDS]
    wanted = require_services(services, {service_of(each) for each in documents}.union(*pods) - {""})
    for owner, *others in pods:
        if owner in wanted:
            wanted.update(others)
        elif shared := wanted.intersection(others):
            raise BadRequest(
                f"{min(shared)} runs in the pod of {owner}: remove both, or delete it from the file and run `up`"
            )
    return [each for each in documents if service_of(each) in wanted]
