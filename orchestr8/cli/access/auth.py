"""The `auth` command, which shows a user's identity and permissions, and configures single sign-on."""

from __future__ import annotations

from typing import Any

import click

from orchestr8.cli.access.auth_oidc import oidc
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest

_REVIEWS = "authorization.k8s.io/v1"
_VERBS = "get list watch create update patch delete deletecollection use bind escalate impersonate approve sign *"


@click.group(
    epilog="""\b
Examples:
  orchestr8 auth can-i create deployments -n shop
  orchestr8 auth whoami
  orchestr8 auth oidc set https://id.example.org --client-id orchestr8
"""
)
def auth() -> None:
    """Check permissions and configure single sign-on."""


auth.add_command(oidc)


@auth.command(
    "can-i",
    epilog="""\b
Examples:
  orchestr8 auth can-i delete pods -n shop  # Print yes or no; no exits with code 1
  orchestr8 auth can-i get pods --subresource=log
  orchestr8 auth can-i list secrets --as=system:serviceaccount:shop:robot
  orchestr8 auth can-i --list               # List all your permissions
""",
)
@click.argument("verb", required=False)
@click.argument("what", required=False, metavar="KIND[/NAME] | /PATH")
@click.option("--subresource", default="", metavar="NAME", help="Subresource to check, such as log, exec or scale.")
@click.option("-A", "--all-namespaces", is_flag=True, help="Check the permission in all namespaces.")
@click.option("--list", "listing", is_flag=True, help="List all your permissions.")
@click.option("--no-headers", is_flag=True, help="Do not print column headers.")
@click.option("-q", "--quiet", is_flag=True, help="Print nothing; exit with 0 for yes and 1 for no.")
@with_cluster
def can_i(
    cluster: Cluster,
    verb: str | None,
    what: str | None,
    subresource: str,
    all_namespaces: bool,
    listing: bool,
    no_headers: bool,
    quiet: bool,
) -> None:
    """Check whether you are allowed to perform an action."""
    namespace = "" if all_namespaces else cluster.namespace
    if listing:
        if verb or what:
            raise BadRequest("--list cannot be combined with a verb or a resource")
        status = _create_review(cluster, "SelfSubjectRulesReview", {"namespace": namespace})["status"]
        printing.TextTable(
            ["Resources", "Non-Resource URLs", "Resource Names", "Verbs"], header=not no_headers, as_written=True
        ).show(_rule_rows(status))
        return
    if not verb or not what:
        raise BadRequest("specify a verb and a resource, for example: orchestr8 auth can-i create pods")
    if what.startswith("/"):
        spec: dict[str, Any] = {"nonResourceAttributes": {"verb": verb, "path": what}}
    else:
        spec = {"resourceAttributes": _attributes(cluster, verb, what, subresource, namespace)}
    status = _create_review(cluster, "SelfSubjectAccessReview", spec)["status"]
    if not quiet:
        reason = f" - {status['reason']}" if status.get("reason") and not status["allowed"] else ""
        echo(("yes" if status["allowed"] else "no") + reason)
    raise SystemExit(0 if status["allowed"] else 1)


@auth.command(
    epilog="""\b
Examples:
  orchestr8 auth whoami
  orchestr8 auth whoami -o yaml
"""
)
@click.option("-o", "--output", "output_format", type=OutputFormatType(("json", "yaml")), help="Output format.")
@with_cluster
def whoami(cluster: Cluster, output_format: OutputFormat | None) -> None:
    """Show your user name and groups."""
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    review = cluster.api.request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", body).json()
    if output_format is not None:
        output_format.show(review)
        return
    _show_user(review["status"]["userInfo"])


@auth.command(
    epilog="""\b
Examples:
  orchestr8 auth explain token.txt
"""
)
@click.argument("file", default="-")
@with_cluster
def explain(cluster: Cluster, file: str) -> None:
    """Show a token's user, or the rule that rejects it.

    The token is read from FILE or stdin, which keeps it out of the shell's history.
    """
    if file.startswith("eyJ"):  # the error for a missing file would print the token
        raise BadRequest("pass the token in a file or on stdin, not as an argument")
    token = read_text(file).strip().removeprefix("Bearer ")
    if len(token.split()) != 1:
        raise BadRequest("the input must be one token on a single line")
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    status = cluster.api.request("POST", "/apis/authentication.k8s.io/v1/tokenreviews", body).json()["status"]
    if not status.get("authenticated"):
        raise Failure(status.get("error") or "the token was rejected", "orchestr8 auth oidc show -o yaml")
    _show_user(status["user"])


def _show_user(user: dict[str, Any]) -> None:
    rows = [["Username", user["username"]]]
    rows += [["UID", user["uid"]]] if user.get("uid") else []
    rows += [["Groups", _format_list(user.get("groups"))]] if user.get("groups") else []
    rows += [[f"Extra: {name}", _format_list(values)] for name, values in sorted((user.get("extra") or {}).items())]
    printing.TextTable(["Attribute", "Value"]).show(rows)


def _attributes(cluster: Cluster, verb: str, what: str, subresource: str, namespace: str) -> dict[str, str]:
    """Return the resource attributes for an access review.

    An unknown kind is passed through, because a role may still refer to it.
    """
    kind, _, name = what.partition("/")
    plural, _, group = kind.partition(".")
    if kind != "*":
        try:
            resource = cluster.find(kind)
        except BadRequest as error:
            printing.print_warnings([error.message])
        else:
            plural, group = resource.plural, resource.group
            if not resource.namespaced and namespace:
                printing.print_warnings([f"{plural} are not namespaced"])
                namespace = ""
    if verb not in _VERBS.split():
        printing.print_warnings([f"unknown verb {verb!r}; known verbs: {_VERBS}"])
    attributes = {"verb": verb, "group": group, "resource": plural, "subresource": subresource, "name": name}
    return {**attributes, "namespace": namespace}


def _create_review(cluster: Cluster, kind: str, spec: dict[str, Any]) -> dict[str, Any]:
    body = {"apiVersion": _REVIEWS, "kind": kind, "spec": spec}
    response: dict[str, Any] = cluster.api.request("POST", f"/apis/{_REVIEWS}/{kind.lower()}s", body).json()
    return response


def _rule_rows(status: dict[str, Any]) -> list[list[str]]:
    """Return the table rows: resources sorted by group and name, then non-resource URLs."""
    kinds = sorted(
        (group, resource, _format_list(rule.get("resourceNames")), _format_list(rule["verbs"]))
        for rule in status.get("resourceRules") or ()
        for group in rule.get("apiGroups") or [""]
        for resource in rule.get("resources") or ()
    )
    paths = sorted(
        (f"[{path}]", _format_list(rule["verbs"]))
        for rule in status.get("nonResourceRules") or ()
        for path in rule.get("nonResourceURLs") or ()
    )
    rows = [
        [f"{resource}.{group}" if group else resource, "[]", names, verbs] for group, resource, names, verbs in kinds
    ]
    return rows + [["", path, "[]", verbs] for path, verbs in paths]


def _format_list(values: Any) -> str:
    return f"[{' '.join(values or ())}]"
