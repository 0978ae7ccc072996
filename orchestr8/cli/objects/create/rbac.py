"""The `create` subcommands for roles, bindings, service accounts and tokens."""

from __future__ import annotations

import sys

import click

from orchestr8.api.access.rbac import EDITING_ROLES
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.create.grants import prepare_grant
from orchestr8.cli.objects.create.new_objects import Document, creates, split_values
from orchestr8.cli.options.arguments import F, parse_map
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.output.printing import print_warnings
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.errors import BadRequest

_GROUP = "rbac.authorization.k8s.io"
_AUDIT_ENTRIES = "auditentries.orchestr8.io"  # exists only in permissions, so discovery does not list it


def _with_rule_options(command: F) -> F:
    for option in (
        click.option(
            "--resource-name",
            "names",
            multiple=True,
            metavar="NAME",
            help="Restrict the rule to objects with this name.",
        ),
        click.option(
            "--resource", "resources", multiple=True, metavar="KINDS", help="Resources: pods,deployments.apps,pods/log"
        ),
        click.option(
            "--verb", "verbs", multiple=True, metavar="VERBS", help="Verbs: get,list,watch,create,update,patch,delete"
        ),
    ):
        command = option(command)
    return command


@creates("role", "role reader --verb=get,list,watch --resource=pods,pods/log -n shop")
@click.argument("name")
@_with_rule_options
def role(
    cluster: Cluster, name: str, verbs: tuple[str, ...], resources: tuple[str, ...], names: tuple[str, ...]
) -> Document:
    """Create a Role, which defines permissions within one namespace."""
    if not verbs or not resources:
        raise BadRequest("specify verbs and resources, for example: --verb get,list --resource pods")
    rules = _rules(cluster, split_values(verbs), split_values(resources), names)
    return {"apiVersion": f"{_GROUP}/v1", "kind": "Role", "metadata": {"name": name}, "rules": rules}


@creates(
    "clusterrole",
    "clusterrole reader --verb=get,list,watch --resource=pods\n"
    "clusterrole prober --verb=get --non-resource-url=/healthz\n"
    "clusterrole all-readers --aggregation-rule=reads=yes",
)
@click.argument("name")
@_with_rule_options
@click.option("--non-resource-url", "urls", multiple=True, metavar="PATHS", help="Non-resource URLs, such as /healthz.")
@click.option("--aggregation-rule", metavar="LABELS", help="Include the rules of all ClusterRoles with these labels.")
def clusterrole(
    cluster: Cluster,
    name: str,
    verbs: tuple[str, ...],
    resources: tuple[str, ...],
    names: tuple[str, ...],
    urls: tuple[str, ...],
    aggregation_rule: str | None,
) -> Document:
    """Create a ClusterRole, which defines permissions for any namespace or the whole cluster."""
    document: Document = {"apiVersion": f"{_GROUP}/v1", "kind": "ClusterRole", "metadata": {"name": name}}
    if aggregation_rule:
        if verbs or resources or names or urls:
            raise BadRequest("--aggregation-rule cannot be combined with other rules")
        selector = {"matchLabels": parse_map(aggregation_rule)}
        return {**document, "aggregationRule": {"clusterRoleSelectors": [selector]}, "rules": []}
    if not verbs or not (resources or urls):
        raise BadRequest("specify verbs and resources, for example: --verb get,list --resource pods")
    rules = _rules(cluster, split_values(verbs), split_values(resources), names)
    paths = list(dict.fromkeys(split_values(urls)))
    return {
        **document,
        "rules": [*rules, *([{"verbs": _verbs(split_values(verbs)), "nonResourceURLs": paths}] if paths else [])],
    }


def _verbs(verbs: list[str]) -> list[str]:
    return ["*"] if "*" in verbs else list(dict.fromkeys(verbs))


def _rules(cluster: Cluster, verbs: list[str], resources: list[str], names: tuple[str, ...]) -> list[Document]:
    """Return one rule per API group. Resources may be given by any of their names."""
    by_group: dict[str, list[str]] = {}
    for text in resources:
        kind, slash, subresource = text.partition("/")
        if kind == "*":
            group, plural = "", "*"
        elif kind.startswith("*."):
            group, plural = kind[2:], "*"
        elif kind in (_AUDIT_ENTRIES, "auditentries"):
            plural, _, group = _AUDIT_ENTRIES.partition(".")
        else:
            resource = cluster.find(kind)
            group, plural = resource.group, resource.plural
        by_group.setdefault(group, []).append(plural + slash + subresource)
    chosen = {"resourceNames": list(dict.fromkeys(names))} if names else {}
    return [
        {"verbs": _verbs(verbs), "apiGroups": [group], "resources": list(dict.fromkeys(by_group[group])), **chosen}
        for group in sorted(by_group)
    ]


def _with_subject_options(command: F) -> F:
    for option in (
        click.option(
            "--serviceaccount", "accounts", multiple=True, metavar="NAMESPACE:NAME", help="Service account to bind."
        ),
        click.option("--group", "subject_groups", multiple=True, metavar="NAME", help="Group to bind."),
        click.option("--user", "users", multiple=True, metavar="NAME", help="User to bind."),
    ):
        command = option(command)
    return command


@creates(
    "rolebinding",
    "rolebinding dev --clusterrole=edit --group=dev -n shop\n"
    "rolebinding ci --role=deployer --serviceaccount=ci:builder -n shop",
    with_sender=True,
)
@click.argument("name")
@_with_subject_options
@click.option("--clusterrole", metavar="NAME", help="ClusterRole to bind within the namespace.")
@click.option("--role", metavar="NAME", help="Role to bind.")
@click.option(
    "--allow-privileged", is_flag=True, help="Leave the namespace as it is; the user may be root on the nodes."
)
def rolebinding(
    cluster: Cluster,
    sender: ChangeSender,
    name: str,
    clusterrole: str | None,
    role: str | None,
    allow_privileged: bool,
    **subjects: tuple[str, ...],
) -> Document:
    """Create a RoleBinding, which grants a role in one namespace.

    Unlike kubectl, this raises the namespace's Pod Security level to baseline for the roles edit, admin and
    orchestr8:developer, whose pods could otherwise be root on the nodes.
    """
    if (clusterrole is None) == (role is None):
        raise BadRequest("specify exactly one of --clusterrole and --role")
    binding = _binding(
        "RoleBinding", name, "ClusterRole" if clusterrole else "Role", clusterrole or role or "", **subjects
    )
    if clusterrole in EDITING_ROLES and not allow_privileged and not sender.is_local:
        prepare_grant(cluster.api, cluster.namespace, binding, dry_run=sender.is_dry)
    return binding


@creates("clusterrolebinding", "clusterrolebinding jo --clusterrole=view --user=jo")
@click.argument("name")
@_with_subject_options
@click.option("--clusterrole", required=True, metavar="NAME", help="ClusterRole to bind.")
def clusterrolebinding(cluster: Cluster, name: str, clusterrole: str, **subjects: tuple[str, ...]) -> Document:
    """Create a ClusterRoleBinding, which grants a ClusterRole in all namespaces."""
    if clusterrole in EDITING_ROLES:
        print_warnings(
            [f"the role {clusterrole} in all namespaces is root on the nodes: use a rolebinding to limit it"]
        )
    return _binding("ClusterRoleBinding", name, "ClusterRole", clusterrole, **subjects)


def _binding(
    kind: str,
    name: str,
    role_kind: str,
    role: str,
    users: tuple[str, ...],
    subject_groups: tuple[str, ...],
    accounts: tuple[str, ...],
) -> Document:
    subjects = [{"kind": "User", "apiGroup": _GROUP, "name": user} for user in users]
    subjects += [{"kind": "Group", "apiGroup": _GROUP, "name": group} for group in subject_groups]
    for account in accounts:
        namespace, colon, short = account.partition(":")
        if not namespace or not colon or not short or ":" in short:
            raise BadRequest(f"--serviceaccount {account}: expected NAMESPACE:NAME")
        subjects.append({"kind": "ServiceAccount", "namespace": namespace, "name": short})
    return {
        "apiVersion": f"{_GROUP}/v1",
        "kind": kind,
        "metadata": {"name": name},
        "roleRef": {"apiGroup": _GROUP, "kind": role_kind, "name": role},
        **({"subjects": subjects} if subjects else {}),
    }


@creates("serviceaccount", "serviceaccount robot -n ci")
@click.argument("name")
def serviceaccount(cluster: Cluster, name: str) -> Document:
    """Create a service account."""
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}


@click.command(
    epilog="""\b
Example:
  orchestr8 create token robot -n ci --duration=24h
"""
)
@click.argument("name")
@click.option("--duration", metavar="TIME", help="Lifetime of the token; default: 1h.")
@click.option(
    "--audience", "audiences", multiple=True, metavar="NAME", help="Audience of the token; default: the API server."
)
@click.option(
    "--bound-object-kind",
    type=click.Choice(("Pod", "Secret", "Node")),
    help="Bind the token to an object of this kind; it expires when the object is deleted.",
)
@click.option("--bound-object-name", metavar="NAME")
@click.option("--bound-object-uid", metavar="UID")
@click.option(
    "-o",
    "--output",
    "output_format",
    type=OutputFormatType(("json", "yaml")),
    help="Print the whole TokenRequest in this format.",
)
@with_cluster
def token(
    cluster: Cluster,
    name: str,
    duration: str | None,
    audiences: tuple[str, ...],
    bound_object_kind: str | None,
    bound_object_name: str | None,
    bound_object_uid: str | None,
    output_format: OutputFormat | None,
) -> None:
    """Create a token for a service account and print it."""
    if bool(bound_object_kind) != bool(bound_object_name):
        raise BadRequest("--bound-object-kind and --bound-object-name must be given together")
    spec: Document = {"audiences": list(audiences)} if audiences else {}
    if duration:
        spec["expirationSeconds"] = int(duration_seconds(duration))
    if bound_object_kind:
        bound = {"apiVersion": "v1", "kind": bound_object_kind, "name": bound_object_name}
        spec["boundObjectRef"] = {**bound, **({"uid": bound_object_uid} if bound_object_uid else {})}
    path = cluster.path(ResourceRef(cluster.find("serviceaccounts"), name), "token")
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
    response = cluster.api.request("POST", path, body).json()
    if output_format is not None:
        output_format.show(response)
    else:
        click.echo(response["status"]["token"], nl=sys.stdout.isatty())
