"""Refuse an edit of an Application whose release would fail for lack of its author's permissions. Pure.

The release still authorizes each of its requests, because permissions can change before it runs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import ApplicationSpec, BuildOptions
from orchestr8.applications.objects import normalize_host
from orchestr8.applications.site_check import ingress_is_disabled
from orchestr8.applications.spec import differing_fields
from orchestr8.errors import Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.admission.host_names import find_host_owner, may_write_ingresses
from orchestr8.master.apiserver.copy_permissions import check_may_clone
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.view import View

# A change of these starts no new version, so it needs no rehearsal.
_UNREHEARSED = {
    "hosts",
    "redirects",
    "replicas",
    "cron_jobs",
    "rehearse_paths",
    "calls",
    "sleep_after",
    "updates",
    "previews",
}


def check_may_deploy(view: View, user: Identity, namespace: str, name: str) -> None:
    update = Attributes("update", "apps", "deployments", namespace=namespace, name=name)
    if not authorization.is_allowed(user, update, view):
        authorization.check(user, Attributes("create", "apps", "deployments", namespace=namespace), view)


def check_may_run_updates(view: View, user: Identity, namespace: str) -> None:
    try:
        check_may_clone(view, user, namespace, action="their rehearsal")
    except Forbidden as error:
        raise Forbidden(
            f"every automatic update would fail, because updates would now use your permissions, and {error.message}. "
            "Ask for that role, or turn the updates off with --every 0 or spec.updates.everySeconds: 0"
        ) from error


def check_may_release(
    view: View, user: Identity, namespace: str, old: ApplicationSpec, new: ApplicationSpec, dropped: Collection[str]
) -> None:
    """Raise Forbidden. The fields in ``dropped`` may belong to another user's edit, so they do not count."""
    for host in sorted(_hosts(new) - _hosts(old)):
        held = find_host_owner(view, host)
        if held and not (held.lists(namespace) or may_write_ingresses(user, view, held.owner)):
            raise Forbidden(f"spec.hosts: {host} belongs to another namespace: choose another host name")
    if _hosts(new) - _hosts(old) and not cluster_settings(view).spec.ingress.enabled:
        enable = Attributes("patch", "orchestr8.io", "clustersettings", name="cluster")
        if not authorization.is_allowed(user, enable, view):
            raise ingress_is_disabled()
    for field, verb, group, resource, name in _needed_permissions(old, new):
        if field not in dropped:
            needed = Attributes(verb, group, resource, namespace=namespace, name=name)
            authorization.check(user, needed, view, f"spec.{field}")
    if new.previews and new.previews.branches and "previews" not in dropped:
        check_may_clone(view, user, namespace, action="spec.previews")
    if new.rehearse and "rehearse" not in dropped and not _UNREHEARSED.issuperset(differing_fields(new, old)):
        check_may_clone(view, user, namespace, action="spec.rehearse")


def _hosts(spec: ApplicationSpec) -> set[str]:
    return {*map(normalize_host, (*spec.hosts, *spec.redirects))}


def _needed_permissions(old: ApplicationSpec, new: ApplicationSpec) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield the field, verb, API group, resource and name of each."""
    if _hosts(new) != _hosts(old):
        verb = "create" if not old.hosts else "update" if new.hosts else "delete"
        yield "hosts", verb, "networking.k8s.io", "ingresses", ""
    if {each.path for each in new.volumes} - {each.path for each in old.volumes}:
        yield "volumes", "create", "", "persistentvolumeclaims", ""
    for field, group, resource, olds, news in (
        ("workers", "apps", "deployments", old.workers, new.workers),
        ("cronJobs", "batch", "cronjobs", old.cron_jobs, new.cron_jobs),
    ):
        before, after = {each.name: each for each in olds}, {each.name: each for each in news}
        for name in (name for name in before | after if before.get(name) != after.get(name)):
            verb = "create" if name not in before else "update" if name in after else "delete"
            yield field, verb, group, resource, "" if verb == "create" else name
    if git := new.source.git:  # every edit stores the source again, in its author's name
        yield from (("source", verb, "", "configmaps", "") for verb in ("create", "update"))
        yield "source", "create", "", "pods", ""
        secrets = filter(None, (git.secret, (new.source.build or BuildOptions()).args_secret))
        yield from (("source", "get", "", "secrets", name) for name in secrets)
