"""Validate an edit of an Application, and turn its difference from the live objects into a request. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from shlex import quote

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource, ApplicationSpec, BuildOptions, PreviewsSpec, VolumeSpec
from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.api.validation import syntax
from orchestr8.api.workloads import schedule
from orchestr8.applications.git_release import DEFAULT_PREVIEWS, PREVIEWS_MAX, FollowRequest
from orchestr8.applications.objects import (
    ApplicationOrigin,
    ApplicationVolume,
    DeployOptions,
    SpecEdit,
    check_application,
)
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import EVERY_SECONDS, differing_fields, normalized
from orchestr8.errors import Cause, Invalid

_NOTHING = ApplicationSpec()
_ITEMS_MAX = {"hosts": 50, "envFrom": 50, "volumes": 25, "workers": 49, "cronJobs": 50}
_CHECKED_ITEMS_MAX = 2_000  # checking a longer list or map would block the event loop
_FIELDS = {"name": "metadata.name", "image": "spec.source.image", "host": "spec.hosts", "envSecrets": "spec.envFrom"}
_JSON_NAMES = {each.name: each.encode_name for each in msgspec.structs.fields(ApplicationSpec)}
_SITE_FIELDS = ("hosts", "redirects")
_PASTED_FIELDS = (*_SITE_FIELDS, "source", "port", "rehearse", "rehearse_paths", "calls", "sleep_after")
_PUSHED_FIELDS = (*_PASTED_FIELDS, "release_command", "previews")


def edit_request(
    namespace: str, name: str, written: ApplicationSpec, live: ApplicationSpec, image: str
) -> ReleaseRequest:
    """Return the release that gives ``live``, which runs ``image``, the written spec. It changes nothing else."""
    new, old, changed = normalized(written, live), normalized(live, live), differing_fields(written, live)
    hosts = new.hosts if {"hosts", "redirects"}.intersection(changed) else ()
    has_new_image = bool(new.source.image) and "source" in changed
    secrets = tuple(each for each in old.env_from if each in new.env_from)
    is_reordered = secrets != new.env_from[: len(secrets)]
    env = {variable: value for variable, value in new.env.items() if old.env.get(variable) != value}
    edit = SpecEdit(
        keeps_image=not has_new_image and "health_path" not in changed,
        cleared=tuple(each for each in changed if not getattr(new, each)),
        public_env=env,
        removed_env=tuple(sorted({*old.env, *old.databases} - {*new.env, *new.databases})),
        removed_secrets=tuple(each for each in old.env_from if is_reordered or each not in secrets),
        volumes=tuple(_volume(each) for each in new.volumes if each not in old.volumes),
        unmounted=tuple(sorted({each.name for each in old.volumes} - {each.name for each in new.volumes})),
        workers=tuple(each for each in new.workers if each not in old.workers),
        cron_jobs=tuple(each for each in new.cron_jobs if each not in old.cron_jobs),
        removed_objects=tuple(
            each for each in _optional_objects(name, old) if each not in _optional_objects(name, new)
        ),
    )
    app = DeployOptions(
        name=name,
        namespace=namespace,
        image="" if new.source.git else new.source.image or image,
        port=new.port if "port" in changed else None,
        host=hosts[0] if hosts else "",
        other_hosts=hosts[1:],
        redirected_hosts=new.redirects if hosts else (),
        removed_hosts=tuple(e for e in (*old.hosts, *old.redirects) if hosts and e not in (*hosts, *new.redirects)),
        env=env,
        env_secrets=new.env_from if "env_from" in changed else (),
        databases={variable: each for variable, each in new.databases.items() if old.databases.get(variable) != each},
        ephemeral_paths=new.ephemeral_paths if "ephemeral_paths" in changed else None,
        replicas=(1 if new.replicas is None else new.replicas) if "replicas" in changed else None,
        memory=new.memory if "memory" in changed else None,
        cpu=new.cpu if "cpu" in changed else None,
        health_path=new.health_path if "health_path" in changed else "",
        rehearse=new.rehearse if "rehearse" in changed else None,
        rehearse_paths=new.rehearse_paths if "rehearse_paths" in changed else None,
        calls=new.calls if "calls" in changed else None,
        sleep_after=new.sleep_after if "sleep_after" in changed else None,
        origin=ApplicationOrigin(repository=parse(new.source.image).name, source=new.source) if has_new_image else None,
        edit=edit,
    )
    command = new.release_command if "release_command" in changed else None
    return ReleaseRequest(
        application=app, source=new.source, deleted_data=written.deleted_data, release_command=command
    )


def follow_request(spec: ApplicationSpec, release: ReleaseRequest, args: dict[str, str] | None) -> FollowRequest:
    """Return a request that keeps no earlier setting, except the build arguments for None. Raises ValidationError."""
    git, build, previews = spec.source.git, spec.source.build or BuildOptions(), spec.previews or PreviewsSpec()
    assert git is not None
    options = (dict(each.partition("=")[::2] for each in option.split(",")) for option in build.secrets)
    secrets = {(name := each.pop("id", "")): {"key": name} | each for each in options}
    request = {
        "location": {"branch": "", "path": "", "secret": "", "everySeconds": EVERY_SECONDS} | msgspec.to_builtins(git),
        "release": msgspec.to_builtins(release),
        "build": {"dockerfile": build.dockerfile, "target": build.target, "args": args, "secrets": secrets},
        "compose": msgspec.to_builtins(spec.source.compose),
        "previews": next(iter(previews.branches), ""),
        "otherPreviews": previews.branches[1:],
        "maxPreviews": previews.limit or DEFAULT_PREVIEWS,
    }
    return msgspec.convert(request, FollowRequest)


def edit_problems(namespace: str, name: str, new: ApplicationSpec, old: ApplicationSpec | None) -> list[Cause]:
    """Return the errors of an edit. The objects may have given ``old`` some errors, which do not count."""
    if oversized := set(_oversized_fields("spec", new)) - set(_oversized_fields("spec", old)):
        return [Cause(path, f"must have at most {_CHECKED_ITEMS_MAX:,} items") for path in sorted(oversized)]
    known = set(_problems(name, old, old)) if old else set()
    problems = list(_ineffective_changes(namespace, name, new, old))
    problems += (each for each in _problems(name, new, old or _NOTHING) if each not in known)
    return [Cause(*each) for each in dict.fromkeys(problems)]


def _oversized_fields(path: str, value: object) -> Iterator[str]:
    if isinstance(value, msgspec.Struct):
        for name, json_name in zip(value.__struct_fields__, value.__struct_encode_fields__, strict=True):
            yield from _oversized_fields(f"{path}.{json_name}", getattr(value, name))
    elif isinstance(value, tuple | dict) and len(value) > _CHECKED_ITEMS_MAX:
        yield path


def _ineffective_changes(
    namespace: str, name: str, new: ApplicationSpec, old: ApplicationSpec | None
) -> Iterator[tuple[str, str]]:
    deploy = f"run `orchestr8 deploy DIRECTORY --name {quote(name)} -n {namespace}`"
    is_project = new.source.compose or (old and old.source.compose)
    pasted_fields = _PASTED_FIELDS if new.source.pasted and (old is None or old.source.compose) else _SITE_FIELDS
    for field in differing_fields(new, old or _NOTHING):
        if is_project and field != "updates" and field not in (_PUSHED_FIELDS if new.source.git else pasted_fields):
            way = "push it" if new.source.git else "paste it again" if new.source.pasted else deploy
            yield f"spec.{_JSON_NAMES[field]}", f"the Compose file decides this: change it, and {way}"
        elif new.source.upload and not new.source.pasted:
            needs_files = is_project and field == "hosts" and old and not old.hosts  # to find the service's port
            if old is None or field == "source" or needs_files:
                path = "spec.hosts" if needs_files else "spec.source"
                yield path, f"the cluster does not have the files of an upload: {deploy}"


def _problems(name: str, spec: ApplicationSpec, live: ApplicationSpec) -> Iterator[tuple[str, str]]:
    plain, source = normalized(spec, live), spec.source
    lists = {
        "hosts": (*plain.hosts, *plain.redirects),
        "envFrom": spec.env_from,
        "volumes": [text for each in plain.volumes for text in (each.name, each.path)],
        "workers": [name, *(each.name for each in spec.workers)],
        "cronJobs": [each.name for each in spec.cron_jobs],
    }
    counts = {"volumes": len(spec.volumes), "workers": len(spec.workers)}
    for field, names in lists.items():
        if counts.get(field, len(names)) > (most := _ITEMS_MAX[field]):
            yield f"spec.{field}", f"must have at most {most} items: split the application"
            return
        yield from ((f"spec.{field}", f"{each[:80]!r} is used twice") for each, n in Counter(names).items() if n > 1)
    request = edit_request("default", name, replace(spec, source=ApplicationSource()), _NOTHING, "unbuilt")
    yield from _source_problems(spec)
    yield from _option_problems(
        replace(request.application, port=spec.port if source.image or spec.port is not None else 1)
    )
    for index, volume in enumerate(spec.volumes):
        app = DeployOptions(name=name, image="unbuilt", volume=_volume(volume), replicas=spec.replicas)
        app = replace(app, ephemeral_paths=spec.ephemeral_paths)
        yield from ((at.replace("volume.", f"volumes[{index}]."), text) for at, text in _option_problems(app))
    if "" in plain.hosts or (spec.redirects and not spec.hosts):
        yield "spec.hosts", "must have a name to serve"
    if "\0" in spec.release_command or spec.release_command[4_096:]:
        yield "spec.releaseCommand", "must have at most 4,096 characters, and no NUL"
    for index, worker in enumerate(spec.workers):
        if problem := syntax.label(worker.name):
            yield f"spec.workers[{index}].name", problem
        if (worker.replicas or 0) < 0:
            yield f"spec.workers[{index}].replicas", "must not be negative"
    for index, job in enumerate(spec.cron_jobs):
        if problem := syntax.label(job.name):
            yield f"spec.cronJobs[{index}].name", problem
        try:
            schedule.parse(job.schedule)
        except ValueError as error:
            yield f"spec.cronJobs[{index}].schedule", str(error)


def _source_problems(spec: ApplicationSpec) -> Iterator[tuple[str, str]]:
    source = spec.source
    if sum(map(bool, (source.image, source.git, source.upload))) != 1 or (source.image and source.build):
        yield "spec.source", "specify either image, or git with an optional build"
    if spec.previews and not (source.git and 0 <= spec.previews.limit <= PREVIEWS_MAX):
        yield "spec.previews", f"needs source.git, and a limit of at most {PREVIEWS_MAX}"
        return
    try:
        if source.git:
            if not re.match(r"(https?://|ssh://([^/@:]+@)?)[^/@]+/|[^/@:]+@[^/]+:", source.git.url):
                yield "spec.source.git.url", "must be an SSH URL, or HTTPS without NAME@: put credentials in a Secret"
            follow_request(spec, ReleaseRequest(application=DeployOptions(name="", image="")), None)
        elif source.image:
            parse(source.image)
    except InvalidImageName as error:
        yield "spec.source.image", error.message
    except msgspec.ValidationError as error:
        yield "spec.source", str(error).replace("$.location", "$.git")[:200]


def _option_problems(app: DeployOptions) -> Iterator[tuple[str, str]]:
    try:
        check_application(app)
    except Invalid as error:
        yield from ((_FIELDS.get(each.field, f"spec.{each.field}"), each.message) for each in error.causes)


def _optional_objects(name: str, spec: ApplicationSpec) -> Iterator[tuple[str, str]]:
    yield from (("Deployment", each.name) for each in spec.workers)
    yield from (("CronJob", each.name) for each in spec.cron_jobs)
    yield from (("Ingress", name) for _ in spec.hosts[:1])


def _volume(volume: VolumeSpec) -> ApplicationVolume:
    return ApplicationVolume(**msgspec.structs.asdict(volume))
