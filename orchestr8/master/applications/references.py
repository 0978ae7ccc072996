"""Refuse a release whose pods could not start, because a database, Secret or ConfigMap is missing."""

from __future__ import annotations

from collections.abc import Iterator
from shlex import quote

import trio

from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import DATABASE_URL, DeployOptions
from orchestr8.errors import NotFound
from orchestr8.master.applications.corrections import find_correction
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.lost_databases import find_known_database, recreation_command

_MANIFEST_SECONDS = 60.0


async def wait_for_options(session: ReleaseSession) -> None:
    """The manifest of an Application may create its database or Secrets after it, so an edit waits for them."""
    app, deadline = session.request.application, trio.current_time() + _MANIFEST_SECONDS
    while app.edit and (missing := next(_missing_options(session, app), None)):
        if trio.current_time() >= deadline or find_correction(session):
            break
        await session.pause(f"waiting up to a minute, because {missing.message}", 0.5)
    check_options(session, app)


def check_options(api: RequesterApi, app: DeployOptions) -> None:
    """Raise OperationFailed. This needs no plan, so it precedes the build."""
    for each in _missing_options(api, app):
        raise each


def check_references(api: RequesterApi, checked: CheckedPlan) -> None:
    """Raise OperationFailed if a new pod would refer to an object that is gone, such as a deleted database."""
    for key in (each.key for each in checked.plan.workloads if checked.changes_pods(each.key)):
        workload = checked.workload(key)
        if isinstance(workload, Deployment) and workload.spec.replicas == 0:
            continue
        for kind, name, entry in _required_objects(workload.spec.template.spec):
            if (kind, name) not in checked.results and not api.view.stored(kind, api.namespace, name):
                raise _no_database(api, name) if entry == DATABASE_URL else _no_object(api, kind, name)


def _missing_options(api: RequesterApi, app: DeployOptions) -> Iterator[OperationFailed]:
    view = api.view
    for name in app.env_secrets:
        if view.stored("Secret", api.namespace, name) is None:
            yield _no_object(api, "Secret", name, ". Create it, or pass a file with --env-file instead of --env-from")
    for name in app.databases.values():
        secret = view.stored("Secret", api.namespace, name)
        is_managed = secret is not None and DATABASE_LABEL in secret.obj.metadata.labels
        if secret is None or (is_managed and view.get(Deployment, api.namespace, name) is None):
            yield _no_database(api, name)


def _required_objects(spec: PodSpec) -> Iterator[tuple[str, str, str]]:
    """Yield the kind and name of each object without which the pod cannot start, and the key if it needs only one."""
    for container in (*spec.init_containers, *spec.containers):
        for source in container.env_from:
            for kind, whole in (("Secret", source.secret_ref), ("ConfigMap", source.config_map_ref)):
                if whole and not whole.optional:
                    yield kind, whole.name or "", ""
        for value in filter(None, (each.value_from for each in container.env)):
            for kind, entry in (("Secret", value.secret_key_ref), ("ConfigMap", value.config_map_key_ref)):
                if entry and not entry.optional:
                    yield kind, entry.name or "", entry.key or ""
    for volume in spec.volumes:
        if volume.secret and not volume.secret.optional:
            yield "Secret", volume.secret.secret_name or "", ""
        if volume.config_map and not volume.config_map.optional:
            yield "ConfigMap", volume.config_map.name or "", ""


def _no_object(api: RequesterApi, kind: str, name: str, advice: str = "") -> OperationFailed:
    hint = "" if api.has_namespace else f"orchestr8 create namespace {api.namespace} && "
    if kind == "Secret":
        hint += f"orchestr8 create secret generic {quote(name)} -n {api.namespace} --from-literal NAME=VALUE"
    else:
        hint += f"orchestr8 create configmap {quote(name)} -n {api.namespace} --from-literal NAME=VALUE"
    message = f"{kind.lower()} {name} does not exist in namespace {api.namespace}{advice}"
    return OperationFailed(message, hint, NotFound.code)


def _no_database(api: RequesterApi, name: str) -> OperationFailed:
    hint = (
        "see `orchestr8 database list -A`, or create it: "
        f"orchestr8 database create ENGINE {quote(name)} -n {api.namespace}"
    )
    if find_known_database(api.view, api.namespace, name):
        hint = f"it was deleted. To bring it back with its data: {recreation_command(api.view, api.namespace, name)}"
    return OperationFailed(f"there is no database {name} in namespace {api.namespace}", hint, NotFound.code)
