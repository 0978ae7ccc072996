"""Derive an Application's spec from its objects and options, and compare it with a written one. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from orchestr8.api.application import (
    ApplicationSource,
    ApplicationSpec,
    BuildOptions,
    ComposeOptions,
    GitSource,
    PreviewsSpec,
    ScheduledCommand,
    UploadSource,
    VolumeSpec,
    WorkerSpec,
)
from orchestr8.api.machinery import quantity
from orchestr8.applications.dollars import unescape_dollars
from orchestr8.applications.git_release import DEFAULT_PREVIEWS, FollowRequest, with_earlier_values
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.image_volumes import ephemeral_paths, volume_paths
from orchestr8.applications.objects import (
    COPY_HOST,
    COPY_URL,
    DATABASE_URL,
    PORT_NAME,
    VOLUME_NAME,
    ApplicationOrigin,
    Document,
    annotations_of,
    main_container,
    normalize_host,
    volume_name,
)
from orchestr8.applications.release_request import ReleaseRequest, release_command_of
from orchestr8.applications.resource_limits import limits_of
from orchestr8.applications.rollback import health_path_of
from orchestr8.applications.update import IMAGE_PORT
from orchestr8.applications.variables import OWN_SECRET

EVERY_SECONDS = 60
_BUILT_IMAGE = re.compile(r"localhost/[^/]+/[^/]+:[0-9a-f]{16}(-\w+)?")


def container_spec(
    deployment: Document, claims: Sequence[Document], followers: Sequence[Document], databases: Collection[str]
) -> ApplicationSpec:
    """Return all but the source and the host names. It omits what it cannot express, so no edit changes that."""
    container, template, name = main_container(deployment), deployment["spec"]["template"], _name(deployment)
    port = next((each["containerPort"] for each in container.get("ports", ()) if each.get("name") == PORT_NAME), None)
    env = [each for each in container.get("env", ()) if each["name"] not in (COPY_HOST, COPY_URL)]  # not the user's
    own = annotations_of(template).get(OWN_SECRET)
    keys = {each["name"]: each.get("valueFrom", {}).get("secretKeyRef", {}) for each in env}
    secrets = (each["secretRef"].get("name") for each in container.get("envFrom", ()) if each.keys() == {"secretRef"})
    mounts = container.get("volumeMounts", ())
    paths = {each["name"]: each["mountPath"] for each in (*mounts, *(each for each in mounts if "subPath" not in each))}
    sizes = {_name(each): each["spec"] for each in claims}
    return ApplicationSpec(
        port=None if annotations_of(deployment).get(IMAGE_PORT) == str(port) else port,
        health_path=health_path_of(container),
        replicas=_unless_one(deployment["spec"].get("replicas")),
        memory=limits_of(container).get("memory", ""),
        cpu=limits_of(container).get("cpu", ""),
        env={each["name"]: unescape_dollars(each.get("value", "")) for each in env if "valueFrom" not in each},
        env_from=tuple(each for each in secrets if each and each != own),
        volumes=tuple(
            VolumeSpec(path, volume, claim["resources"]["requests"]["storage"], claim.get("storageClassName") or "")
            for volume, path in paths.items()
            if (claim := sizes.get(f"{name}-{volume}"))
        ),
        ephemeral_paths=tuple(ephemeral_paths(deployment)),
        databases={
            variable: key["name"]
            for variable, key in keys.items()
            if key.get("key") == DATABASE_URL and key.get("name") in databases
        },
        workers=tuple(
            WorkerSpec(_name(each), _command(each), _unless_one(each["spec"].get("replicas")))
            for each in followers
            if each["kind"] == "Deployment"
        ),
        cron_jobs=tuple(
            ScheduledCommand(_name(each), each["spec"]["schedule"], _command(each["spec"]["jobTemplate"]))
            for each in followers
            if each["kind"] == "CronJob"
        ),
        release_command=release_command_of(deployment),
    )


def deployed_source(origin: ApplicationOrigin | None, image: str, project: str) -> ApplicationSource:
    """Return the source of an application that follows no branch. After a rollback, the origin may be outdated."""
    origin = origin or ApplicationOrigin()
    given = origin.source or ApplicationSource()
    is_built = _BUILT_IMAGE.fullmatch(image) or (origin.directory and image.startswith("localhost/"))
    if not project and (given.image == image or not is_built):
        return ApplicationSource(image=image)
    return ApplicationSource(
        upload=given.upload or UploadSource(origin.directory, origin.repository),
        build=given.build or (BuildOptions(origin.dockerfile) if origin.dockerfile else None),
        compose=(given.compose or ComposeOptions(project)) if project else None,
    )


def with_branch(spec: ApplicationSpec, options: FollowRequest) -> ApplicationSpec:
    at, build, given = options.location, options.build, options.release.source
    secrets = tuple(f"id={name},secret={each.secret},key={each.key}" for name, each in (build.secrets or {}).items())
    args_secret = given.build.args_secret if given and given.build else ""
    source = ApplicationSource(
        git=GitSource(at.url, at.branch or "", at.path or "", at.secret or "", at.every_seconds or 0),
        build=BuildOptions(build.dockerfile or "", build.target or "", args_secret, secrets),
        compose=options.compose,
    )
    source = _plain_source(source)
    previews = PreviewsSpec(options.preview_patterns, options.max_previews or 0) if options.previews else None
    return replace(spec, source=replace(source, compose=source.compose or spec.source.compose), previews=previews)


def with_options(spec: ApplicationSpec, request: ReleaseRequest) -> ApplicationSpec:
    """Return the spec that the objects will have if the release succeeds. Its source stays."""
    app, change = request.application, HostChange.of(request.application)
    is_new = change.main not in ("", *spec.hosts, *spec.redirects)
    hosts = dict.fromkeys((change.main, *spec.hosts[is_new:], *change.added))
    redirects = dict.fromkeys((*spec.redirects, *change.redirected))
    spec = replace(
        spec,
        hosts=tuple(each for each in hosts if each not in ("", *change.removed, *change.redirected)),
        redirects=tuple(each for each in redirects if each not in (change.main, *change.added, *change.removed)),
        port=app.port or spec.port,
        updates=with_earlier_values(request.updates, spec.updates),
        rehearse=spec.rehearse if app.rehearse is None else app.rehearse,
        rehearse_paths=spec.rehearse_paths if app.rehearse_paths is None else app.rehearse_paths,
        calls=spec.calls if app.calls is None else app.calls,
        sleep_after=spec.sleep_after if app.sleep_after is None else app.sleep_after,
        release_command=spec.release_command if request.release_command is None else request.release_command,
    )
    if spec.source.compose:  # its variables are interpolated, and may be secret
        return spec
    hidden = app.hidden_env
    public = {name: value for name, value in app.env.items() if name not in hidden}
    volumes, unset = spec.volumes, {*app.unset_env, *app.secret_env, *app.databases, *app.env}
    ephemeral = volume_paths(spec.ephemeral_paths if app.ephemeral_paths is None else app.ephemeral_paths)
    if new := app.volume:
        others = (each for each in volumes if each.name != volume_name(new) and each.path != new.path)
        volumes = (*others, VolumeSpec(new.path, volume_name(new), new.size, new.storage_class))
        ephemeral = [each for each in ephemeral if each != posixpath.normpath(new.path)]
    return replace(
        spec,
        health_path=app.health_path or spec.health_path,
        replicas=spec.replicas if app.replicas is None else app.replicas,
        memory=spec.memory if app.memory is None else app.memory,
        cpu=spec.cpu if app.cpu is None else app.cpu,
        env={name: value for name, value in spec.env.items() if name not in unset} | public,
        env_from=tuple(dict.fromkeys((*spec.env_from, *app.env_secrets))),
        databases={name: value for name, value in spec.databases.items() if name not in unset} | app.databases,
        volumes=tuple(each for each in volumes if posixpath.normpath(each.path) not in ephemeral),
        ephemeral_paths=tuple(ephemeral),
    )


def differing_fields(written: ApplicationSpec, live: ApplicationSpec) -> list[str]:
    """Return the fields whose meaning differs. Order, explicit defaults and what the cluster chooses do not count."""
    written, live = normalized(written, live), normalized(live, live)
    return [each for each in written.__struct_fields__ if getattr(written, each) != getattr(live, each)]


def synchronized(written: ApplicationSpec, live: ApplicationSpec) -> ApplicationSpec:
    """Return a spec that means ``live``. It keeps the user's spelling, so that applying it again changes nothing."""
    shown = replace(live, source=replace(live.source, image=short_image(live.source.image)))
    changes = {each: getattr(shown, each) for each in differing_fields(written, live)}
    return replace(written, **changes, deleted_data=live.deleted_data)


def short_image(image: str) -> str:
    """Return an image's name without its digest, if it has a tag."""
    name = image.partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else image


def normalized(spec: ApplicationSpec, live: ApplicationSpec) -> ApplicationSpec:
    source, hosts, previews = _plain_source(spec.source), tuple(map(normalize_host, spec.hosts)), spec.previews
    is_running = source.image == live.source.image.partition("@")[0]
    return replace(
        spec,
        source=replace(source, image=live.source.image) if is_running else source,
        hosts=(*hosts[:1], *sorted(hosts[1:])),
        redirects=tuple(sorted(map(normalize_host, spec.redirects))),
        port=spec.port or (live.port if live.source.compose else None),
        replicas=_unless_one(spec.replicas),
        memory=_canonical(spec.memory),
        cpu=_canonical(spec.cpu),
        volumes=tuple(sorted((_normalized_volume(each, live) for each in spec.volumes), key=repr)),
        ephemeral_paths=tuple(sorted({*map(posixpath.normpath, spec.ephemeral_paths)})),
        workers=tuple(sorted((replace(each, replicas=_unless_one(each.replicas)) for each in spec.workers), key=repr)),
        cron_jobs=tuple(sorted(spec.cron_jobs, key=repr)),
        previews=replace(previews, limit=previews.limit or DEFAULT_PREVIEWS)
        if previews and previews.branches
        else None,
        deleted_data="refuse",
        attempt=0,
    )


def _normalized_volume(volume: VolumeSpec, live: ApplicationSpec) -> VolumeSpec:
    """A size is a minimum, because a claim cannot shrink and may grow by itself."""
    path, size = posixpath.normpath(volume.path), volume.size
    name = volume.name or next((each.name for each in live.volumes if each.path == path), "") or VOLUME_NAME
    now = next((each for each in live.volumes if each.name == name), volume)
    if not size or (all(map(quantity.is_valid, (size, now.size))) and quantity.parse(size) <= quantity.parse(now.size)):
        size = now.size
    return VolumeSpec(path, name, size, volume.storage_class or now.storage_class)


def _plain_source(source: ApplicationSource) -> ApplicationSource:
    git, compose = source.git, source.compose
    if git and git.every_seconds == EVERY_SECONDS:
        git = replace(git, every_seconds=0)
    if git and compose:  # each commit shows by itself whether it is a project
        lists = {
            each: tuple(filter(None, getattr(compose, each))) for each in ("files", "profiles", "env_files", "allow")
        }
        compose = replace(compose, project="", **lists)
        compose = None if compose == ComposeOptions() else compose
    return replace(source, git=git, compose=compose, build=None if source.build == BuildOptions() else source.build)


def _canonical(amount: str) -> str:
    return quantity.canonical(amount) if quantity.is_valid(amount) else amount


def _unless_one(replicas: int | None) -> int | None:
    return None if replicas == 1 else replicas


def _name(document: Document) -> str:
    return str(document["metadata"]["name"])


def _command(workload: Document) -> tuple[str, ...]:
    return tuple(map(unescape_dollars, workload["spec"]["template"]["spec"]["containers"][0].get("command", ())))
