"""The `auth oidc` commands, which configure single sign-on."""

from __future__ import annotations

import base64
import hashlib
import json
from contextlib import suppress
from shlex import quote
from typing import Any

import click

from orchestr8.cli.access import oidc_settings
from orchestr8.cli.access.login.instructions import login_instructions
from orchestr8.cli.access.oidc_settings import IssuerOptions, Settings, groups_prefix, issuers_by_url
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, NotFound

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_RBAC = "rbac.authorization.k8s.io"
_BINDINGS = f"/apis/{_RBAC}/v1/clusterrolebindings"
_SECRETS = "/api/v1/namespaces/kube-system/secrets"
_NOT_CONFIGURED = "single sign-on is not configured"


@click.group(
    epilog="""\b
Examples:
  orchestr8 auth oidc set https://id.example.org --client-id orchestr8
  orchestr8 auth oidc show
"""
)
def oidc() -> None:
    """Configure single sign-on with OpenID Connect."""


@oidc.command(
    "set",
    epilog="""\b
Examples:
  orchestr8 auth oidc set https://id.example.org --client-id o8 --admin-group ops
  orchestr8 auth oidc set -f authentication.yaml
""",
)
@click.argument("url", required=False)
@click.option("--client-id", metavar="ID", help="Client ID that is registered at the provider.")
@click.option(
    "--client-secret-file",
    "secret",
    type=read_text,
    metavar="FILE",
    help="File with the client secret, or - for stdin.",
)
@click.option(
    "--admin-group", "admin_groups", multiple=True, metavar="GROUP", help="Group of cluster administrators. Repeatable."
)
@click.option("--ca-file", type=read_text, metavar="FILE", help="CA certificates of the provider, in PEM format.")
@click.option("--discovery-url", metavar="URL", help="URL of the discovery document, if it is not below the issuer.")
@click.option("--username-claim", metavar="CLAIM", help="Claim with the user name. Defaults to email.")
@click.option("--username-prefix", metavar="TEXT", help="Prefix to add to user names.")
@click.option("--groups-claim", metavar="CLAIM", help="Claim with the groups. Defaults to groups.")
@click.option("--groups-prefix", metavar="TEXT", help="Prefix to add to group names.")
@click.option(
    "--required-claim", "required_claims", multiple=True, metavar="CLAIM=VALUE", help="Claim to require. Repeatable."
)
@click.option("--scope", "scopes", multiple=True, metavar="SCOPE", help="Scope to request at login. Repeatable.")
@click.option(
    "-f", "--filename", "text", type=read_text, metavar="FILE", help="AuthenticationConfiguration with all providers."
)
@click.option("--tokens-only", is_flag=True, default=None, help="Keep the provider for logins; use this for CI.")
@click.option("--skip-check", is_flag=True, help="Save the settings without contacting the provider.")
@with_cluster
def set_provider(
    cluster: Cluster,
    url: str | None,
    secret: str | None,
    admin_groups: tuple[str, ...],
    text: str | None,
    skip_check: bool,
    **options: Any,
) -> None:
    """Add or update a provider.

    URL is the provider's issuer URL. Options that you omit keep their current values. The masters fetch the provider's
    keys first, and nothing changes if that fails.
    """
    if text is not None and all(each in (None, ()) for each in (url, secret, admin_groups, *options.values())):
        old = _read_settings(cluster)
        new = oidc_settings.replace_issuers(old, oidc_settings.parse_configuration(text))
        _check_settings(cluster, new, None, skip_check)
        _save_settings(cluster, old, new)
        echo(f"the cluster now accepts tokens from {', '.join(issuers_by_url(new))}")
    elif url and text is None:
        _set_issuer(cluster, url, IssuerOptions(**options), secret, admin_groups, skip_check)
    else:
        raise BadRequest("specify either an issuer URL with its options, or only -f FILE")
    for line in () if options["tokens_only"] else login_instructions(cluster):
        echo(line)


@oidc.command(
    epilog="""\b
Examples:
  orchestr8 auth oidc show
  orchestr8 auth oidc show -o yaml  # Print a file for `auth oidc set -f`
"""
)
@click.option("-o", "--output", "output_format", type=OutputFormatType(("json", "yaml")), help="Output format.")
@with_cluster
def show(cluster: Cluster, output_format: OutputFormat | None) -> None:
    """Show the configured providers."""
    settings = _read_settings(cluster)
    if output_format is not None:
        output_format.show(oidc_settings.as_configuration(settings))
        return
    if not settings["jwt"]:
        echo(f"{_NOT_CONFIGURED}: see `orchestr8 auth oidc set --help`")
        return
    rows = []
    for url, entry in issuers_by_url(settings).items():
        mappings = [_describe_mapping(entry["claimMappings"].get(name, {})) for name in ("username", "groups")]
        try:
            admins = ",".join(_read_admin_groups(cluster, url)) or "<none>"
        except Forbidden:
            admins = "<unknown>"
        is_login = url == oidc_settings.login_issuer(settings)
        rows.append([url, ",".join(entry["issuer"]["audiences"]), *mappings, admins, "yes" if is_login else "no"])
    printing.TextTable(["Issuer", "Audiences", "Username", "Groups", "Admin groups", "Login"]).show(rows)
    for line in login_instructions(cluster):
        echo(line)


@oidc.command(
    epilog="""\b
Examples:
  orchestr8 auth oidc unset https://id.example.org
"""
)
@click.argument("url", required=False)
@with_cluster
def unset(cluster: Cluster, url: str | None) -> None:
    """Remove a provider, or all providers.

    Its tokens stop working immediately. The role binding of --admin-group and the client secret are deleted too.
    """
    old = _read_settings(cluster)
    entries = issuers_by_url(old)
    if url is not None and url not in entries:
        raise Failure(f"{url!r} is not a configured issuer", "orchestr8 auth oidc show")
    if not entries:
        echo(_NOT_CONFIGURED)
        return
    kept = [entry for name, entry in entries.items() if url not in (None, name)]
    _save_settings(cluster, old, oidc_settings.replace_issuers(old, kept))


def _set_issuer(
    cluster: Cluster,
    url: str,
    options: IssuerOptions,
    secret: str | None,
    admin_groups: tuple[str, ...],
    skip_check: bool,
) -> None:
    if options.tokens_only and (secret is not None or options.scopes):
        raise BadRequest("--client-secret-file and --scope apply to logins, so omit them or --tokens-only")
    old, name = _read_settings(cluster), _object_name(url)
    new = oidc_settings.set_issuer(old, url, options)
    if secret is not None:
        if len(secret.strip().splitlines()) != 1:
            raise BadRequest("--client-secret-file must contain the secret on a single line")
        new["login"]["clientSecret"] = {"name": name}
    prefix, old_entry = groups_prefix(issuers_by_url(new)[url]), issuers_by_url(old).get(url)
    if not admin_groups and old_entry is not None and (old_prefix := groups_prefix(old_entry)) != prefix:
        admin_groups = tuple(each.removeprefix(old_prefix) for each in _read_admin_groups(cluster, url))
    if any(not each.strip() or (prefix + each).startswith("system:") for each in admin_groups):
        raise BadRequest("--admin-group must name a group of the provider, and must not begin with system:")
    _check_settings(cluster, new, url, skip_check)
    _save_settings(cluster, old, new)
    echo(f"the cluster now accepts tokens from {url}")
    if secret is not None:
        _create_or_patch(cluster, _SECRETS, name, {"stringData": {"clientSecret": secret.strip()}})
    if groups := [prefix + each for each in dict.fromkeys(admin_groups)]:
        role = {"apiGroup": _RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
        subjects = [{"apiGroup": _RBAC, "kind": "Group", "name": each} for each in groups]
        _create_or_patch(cluster, _BINDINGS, name, {"roleRef": role, "subjects": subjects})
        echo(f"members of {', '.join(groups)} are cluster administrators (clusterrolebinding {name})")
    elif old_entry is None:
        echo("users need a role: repeat the command with --admin-group, or see `orchestr8 create rolebinding --help`")
    if old_entry is None and not options.tokens_only:
        for other in issuers_by_url(old):
            printing.print_warnings(
                [f"{other} is still accepted: to remove it, run `orchestr8 auth oidc unset {quote(other)}`"]
            )


def _read_settings(cluster: Cluster) -> Settings:
    settings: Settings = cluster.api.get(_SETTINGS)["spec"]["authentication"]
    return settings


def _check_settings(cluster: Cluster, new: Settings, url: str | None, skip_providers: bool) -> None:
    """Validate the settings, and try the provider ``url`` (or all providers) from every master."""
    patch = {"spec": {"authentication": new}}
    cluster.api.request("PATCH", f"{_SETTINGS}?dryRun=All&fieldValidation=Strict", patch, content_type=MERGE)
    issuers = [] if skip_providers else [each["issuer"] for each in new["jwt"] if url in (None, each["issuer"]["url"])]
    result = cluster.api.request("POST", "/orchestr8/v1/issuers", {"issuers": issuers}).json()
    for master, errors in sorted(result["errors"].items()):
        if errors:
            raise Failure(
                f"master {master} cannot use the provider: {'; '.join(errors)}",
                "nothing was changed; if the provider is not running yet, add --skip-check",
            )
    printing.print_warnings([f"master {name} is unreachable and was not checked" for name in result["unreachable"]])


def _save_settings(cluster: Cluster, old: Settings, new: Settings) -> None:
    """Save the settings, and delete the objects that `auth oidc set` created for the removed issuers."""
    live = cluster.api.get(_SETTINGS)
    if live["spec"].get("authentication") != old:
        raise Conflict("another client has just changed the single sign-on settings: repeat the command")
    _check_own_login(cluster, old, new)
    patch = {"metadata": {"resourceVersion": live["metadata"]["resourceVersion"]}, "spec": {"authentication": new}}
    cluster.api.request("PATCH", _SETTINGS, patch, content_type=MERGE)
    for url in sorted(issuers_by_url(old).keys() - issuers_by_url(new).keys()):
        echo(f"the cluster no longer accepts tokens from {url}")
        for kind, collection in (("secret", _SECRETS), ("clusterrolebinding", _BINDINGS)):
            with suppress(NotFound):
                cluster.api.request("DELETE", f"{collection}/{_object_name(url)}")
                echo(f"{kind} {_object_name(url)} deleted")


def _check_own_login(cluster: Cluster, old: Settings, new: Settings) -> None:
    """Refuse to change the issuer of the caller's own token, which could lock the caller out halfway through."""
    header = next((value for name, value in cluster.api.headers if name.lower() == "authorization"), "")
    with suppress(ValueError, LookupError, TypeError):  # the credential is not a JWT
        url = json.loads(base64.urlsafe_b64decode(header.split(".")[1] + "=="))["iss"]
        if issuers_by_url(old).get(url) != issuers_by_url(new).get(url):
            raise Failure(
                f"you are logged in through {url}, so this change could lock you out",
                "use a kubeconfig with a certificate, or run the command as root on a master",
            )


def _object_name(url: str) -> str:
    """Return the name of an issuer's ClusterRoleBinding and Secret."""
    return f"orchestr8-oidc-{hashlib.sha256(url.encode(errors='replace')).hexdigest()[:10]}"


def _read_admin_groups(cluster: Cluster, url: str) -> list[str]:
    try:
        subjects = cluster.api.get(f"{_BINDINGS}/{_object_name(url)}").get("subjects", ())
    except NotFound:
        return []
    return [each["name"] for each in subjects if each["kind"] == "Group"]


def _create_or_patch(cluster: Cluster, collection: str, name: str, fields: dict[str, Any]) -> None:
    try:
        cluster.api.request("POST", collection, {"metadata": {"name": name}, **fields})
    except AlreadyExists:
        cluster.api.request("PATCH", f"{collection}/{name}", fields, content_type=MERGE)


def _describe_mapping(mapping: dict[str, str]) -> str:
    if mapping.get("claim"):
        return mapping["claim"] + (f" (prefix {mapping['prefix']})" if mapping.get("prefix") else "")
    return "<expression>" if mapping.get("expression") else "<none>"
