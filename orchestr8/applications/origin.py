"""Distinguish a new version of an application from another one with the same directory or image name. Pure."""

from __future__ import annotations

import contextlib
import posixpath
import re
from collections.abc import Sequence

import msgspec

from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.applications.objects import (
    ApplicationOrigin,
    DeployOptions,
    Document,
    annotations_of,
    main_container,
    normalize_host,
    set_annotation,
)
from orchestr8.errors import Conflict

DEPLOYED_FROM = "orchestr8.io/deployed-from"  # on a workload: its ApplicationOrigin as JSON
_REMOTE = re.compile(r"(?:[a-z+]+://(?:[^/]*@)?([^/:@]*)(?::\d*)?/|(?:[^/]*@)?([^/:@]+):/?)(.*)", re.DOTALL)


def repository_name(remote: str, path: str) -> str:
    """Return a name for a directory of a git remote, which has no credentials and is the same for SSH and HTTPS."""
    if match := _REMOTE.fullmatch(remote):
        remote = f"{match[1] or match[2] or ''}/{match[3].partition('?')[0]}"
    return posixpath.normpath(posixpath.join(remote.rstrip("/").removesuffix(".git").rstrip("/"), path))


def record_origin(workload: Document, origin: ApplicationOrigin | None) -> None:
    if origin is not None:
        set_annotation(workload, DEPLOYED_FROM, msgspec.json.encode(origin).decode())


def recorded_origin(workload: Document) -> ApplicationOrigin | None:
    with contextlib.suppress(msgspec.DecodeError):
        return msgspec.json.decode(annotations_of(workload).get(DEPLOYED_FROM, ""), type=ApplicationOrigin)
    return None


def check_same_application(app: DeployOptions, deployment: Document, hosts: Sequence[str]) -> None:
    """Raise Conflict if ``app`` may only share its name with the Deployment, which serves ``hosts``."""
    if not app.is_name_implied or app.origin is None:
        return
    earlier = recorded_origin(deployment)
    with contextlib.suppress(InvalidImageName):
        if earlier is None and (image := parse(main_container(deployment)["image"])).registry != "localhost":
            earlier = ApplicationOrigin(repository=image.name)
    check_same_origin(app.name, app.origin, app.host, earlier, hosts)


def check_same_origin(
    name: str, origin: ApplicationOrigin, host: str, earlier: ApplicationOrigin | None, hosts: Sequence[str]
) -> None:
    """Raise Conflict unless the host name or the origin shows that this is the application that has ``name``.

    Earlier releases recorded no origin, so only another host name casts doubt on their applications.
    """
    if normalize_host(host) in hosts:
        return
    has_other_host = bool(host and hosts)
    if _differs(origin, earlier, has_other_host=has_other_host) if earlier else has_other_host:
        raise replacement_error(name, earlier, hosts)


def replacement_error(name: str, earlier: ApplicationOrigin | None, hosts: Sequence[str]) -> Conflict:
    source = f" from {earlier.repository or earlier.directory}" if earlier else ""
    serving = f", which serves {', '.join(hosts)}" if hosts else ""
    return Conflict(
        f"this would replace the application {name}{source}{serving}. "
        f"Choose another name with --name, or pass --name {name} if it is the same application"
    )


def dockerfile_name(path: str | None) -> str:
    """Return the form in which an origin records the option --dockerfile."""
    name = posixpath.normpath(path or "Dockerfile")
    return "" if name == "Dockerfile" else name


def _differs(new: ApplicationOrigin, old: ApplicationOrigin, *, has_other_host: bool) -> bool:
    """One repository may hold several applications, but an application may also rename its Dockerfile."""
    return not is_same_place(new, old) or (has_other_host and new.dockerfile != old.dockerfile)


def is_same_place(new: ApplicationOrigin, old: ApplicationOrigin) -> bool:
    if new.repository and old.repository:  # a CI runner checks out every repository in the same directory
        return new.repository in (old.repository, old.directory) or old.repository == new.directory
    return bool({new.directory, new.repository} & {old.directory, old.repository} - {""})
