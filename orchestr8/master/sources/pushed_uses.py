"""Keep a pushed Compose file from using a neighbour's data, or opening a port, without its owner's consent. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey
from orchestr8.applications.update import CLAIM
from orchestr8.compose.allowances import allowance, published_ports, used_objects
from orchestr8.compose.coolify.generated import GENERATED_FOR, secret_name
from orchestr8.compose.for_release import ProjectConversion
from orchestr8.compose.objects import label_value
from orchestr8.errors import Conflict
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.store.view import View


def check_pushed_uses(
    view: View,
    namespace: str,
    name: str,
    project: str,
    checkout: GitCheckout,
    conversion: ProjectConversion,
    live: Mapping[ObjectKey, Document],
) -> None:
    """Raise OperationFailed. ``name`` is the application's, and ``live`` has the objects with the project's label."""
    allowed = [each for each in checkout.compose.allow if each] if checkout.compose else []
    wanted = {*published_ports(conversion.objects.objects)} - {*published_ports(live.values())}
    wanted.update(_foreign_objects(view, namespace, project, conversion, live))
    if checkout.is_chosen or not (refused := sorted(wanted - {*allowed})):
        return
    options = "".join(f" --allow {shlex.quote(each)}" for each in (*allowed, *refused))
    url, where = checkout.spec.url, f"-n {checkout.secrets_namespace}"
    deploy = f"orchestr8 deploy {shlex.quote(url)} --name {shlex.quote(name)} {where}" + options
    if namespace == checkout.secrets_namespace:  # a preview must not repeat production's commit
        deploy += " --again"
    # The source's status and its alert show only the message, so the command is not a hint.
    problem = f"nothing was deployed, because a pushed Compose file needs permission to use {', '.join(refused)}"
    raise OperationFailed(f"{problem}. To allow that: {deploy}", "", Conflict.code)


def _foreign_objects(
    view: View, namespace: str, project: str, conversion: ProjectConversion, live: Mapping[ObjectKey, Document]
) -> Iterator[str]:
    """An object of the conversion that collides with another one is refused in any release."""

    def is_new_or_own(secret: str) -> bool:
        stored = view.stored("Secret", namespace, secret)
        return stored is None or stored.obj.metadata.labels.get(GENERATED_FOR) == label_value(project)

    known = {*live, *used_objects(live.values())}
    yield from map(allowance, {(each.kind, each.name) for each in conversion.objects.externals} - known)
    for name in (each.request.name for each in conversion.databases if ("Secret", each.request.name) not in known):
        has_data = any(
            each.obj.metadata.labels.get(DATABASE_LABEL) == name for each in view.stored_list(CLAIM, namespace)
        )
        if not is_new_or_own(name) or (has_data and view.stored("Secret", namespace, name) is None):
            yield f"database/{name}"
    for (
        variable,
        given,
    ) in conversion.template.secrets.items():  # the release compares a given value with the stored one
        key = "Secret", secret_name(project, variable)
        if not (given or key in known or is_new_or_own(key[1])):
            yield allowance(key)
