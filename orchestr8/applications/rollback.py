"""The effect of a rollback on an application's later deployments. Pure.

A rollback restores a revision's pod template and annotations. Some annotations describe how to deploy rather than the
revision, so they must stay: otherwise the next deployment would skip its migration, or run one that was removed.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.applications.image_volumes import EPHEMERAL_PATHS
from orchestr8.applications.objects import (
    PORT_NAME,
    REHEARSE,
    REHEARSE_PATHS,
    Document,
    annotations_of,
    main_container,
    set_annotation,
)
from orchestr8.applications.origin import DEPLOYED_FROM
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.applications.variables import ENV_FILES, OWN_SECRET, keep_env_files, remembered_env_files

_KEPT_OPTIONS = (RELEASE_COMMAND, DEPLOYED_FROM, REHEARSE, REHEARSE_PATHS, EPHEMERAL_PATHS)
DEPLOY_OPTIONS = (*_KEPT_OPTIONS, ENV_FILES)


def keep_deploy_options(restored: Document, before: Document) -> None:
    """Give the restored Deployment the options that it had before the rollback."""
    for name in _KEPT_OPTIONS:
        set_annotation(restored, name, annotations_of(before).get(name, ""))
    keep_env_files(restored, before)


def rollback_warnings(restored: Document, before: Document) -> list[str]:
    """Name the options that went with the pod template. It is the starting point of the next deployment."""
    if lost := ", ".join(_lost_options(restored, before)):
        return [f"later deploys build on the restored revision, so repeat these options if you need them: {lost}"]
    return []


def _lost_options(restored: Document, before: Document) -> Iterator[str]:
    new, old = main_container(restored), main_container(before)

    def lost(field: str) -> list[Document]:
        return [each for each in old.get(field, ()) if each not in new.get(field, ())]

    yield from (f"-e {each['name']}" for each in lost("env"))
    for name in (each["secretRef"].get("name") for each in lost("envFrom") if "secretRef" in each):
        if name != annotations_of(before["spec"]["template"]).get(OWN_SECRET):
            yield f"--env-from {name}"
        elif not remembered_env_files(before):  # otherwise the next deployment reads the file, or warns
            yield "--env-file"
    yield from (f"--volume {each['name']}:{each['mountPath']}" for each in lost("volumeMounts"))
    yield from (f"--port {each['containerPort']}" for each in lost("ports") if each.get("name") == PORT_NAME)
    if (path := health_path_of(old)) and path != health_path_of(new):
        yield f"--health-path {path}"


def health_path_of(container: Document) -> str:
    return str(container.get("readinessProbe", {}).get("httpGet", {}).get("path", ""))
