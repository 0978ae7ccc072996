"""The `certificate dns` commands, which configure the ACME DNS-01 challenge."""

from __future__ import annotations

import contextlib
import math
import secrets
from typing import Any

import click

from orchestr8.api.cluster.ingress_settings import LETS_ENCRYPT
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Conflict, Forbidden, Invalid, NotFound

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_SECRETS = "/api/v1/namespaces/kube-system/secrets"
_CREATED_FOR = "orchestr8.io/dns01-domain"  # marks the Secrets that these commands may delete
_PROVIDER_FIELDS = ("secretName", "nameserver", "tsigKeyName", "tsigAlgorithm")
_NONE_CONFIGURED = "No DNS provider is configured. To add one, see `orchestr8 certificate dns set --help`."

Document = dict[str, Any]


def _normalize_domain(text: str) -> str:
    return text.strip().lower().removeprefix("*.").removesuffix(".")


@click.group(
    "dns",
    epilog="""\b
Examples:
  orchestr8 certificate dns set example.org --provider cloudflare --secret-file token.txt
  orchestr8 certificate dns set example.org --allow-namespace shop
  orchestr8 certificate dns check
""",
)
def dns_commands() -> None:
    """Obtain ACME certificates through DNS, without an open port."""


@dns_commands.command("set")
@click.argument("domain", type=_normalize_domain)
@click.option("--provider", type=click.Choice(("cloudflare", "rfc2136"), case_sensitive=False), help="DNS provider.")
@click.option(
    "--secret-file", "credential", type=read_text, metavar="FILE", help="File with the API token or TSIG key, or -."
)
@click.option(
    "--allow-namespace",
    "allowed",
    multiple=True,
    metavar="NAMESPACE",
    help="Let this namespace obtain certificates. '*' allows all, but not for wildcards.",
)
@click.option("--remove-namespace", "removed", multiple=True, metavar="NAMESPACE", help="Undo --allow-namespace.")
@click.option("--nameserver", metavar="ADDRESS", help="Server that accepts RFC 2136 updates.")
@click.option("--tsig-key-name", metavar="NAME", help="Name of the TSIG key.")
@click.option("--tsig-algorithm", type=str.lower, metavar="NAME", help="TSIG algorithm. Defaults to hmac-sha256.")
@click.option("--resolver", "resolvers", multiple=True, metavar="ADDRESS", help="Resolver instead of the master's.")
@click.option("--propagation-timeout", metavar="DURATION", help="How long to wait for a record. Defaults to 3m.")
@click.option("--acme-directory", metavar="URL", help="ACME server for the whole cluster.")
@click.option("--skip-check", is_flag=True, help="Save the settings without creating a test record.")
@with_cluster
def set_(
    cluster: Cluster,
    domain: str,
    provider: str | None,
    credential: str | None,
    allowed: tuple[str, ...],
    removed: tuple[str, ...],
    nameserver: str | None,
    tsig_key_name: str | None,
    tsig_algorithm: str | None,
    resolvers: tuple[str, ...],
    propagation_timeout: str | None,
    acme_directory: str | None,
    skip_check: bool,
) -> None:
    """Set the DNS provider of a domain and its subdomains.

    A master first creates and removes a test record, and nothing changes if that fails. Omitted options keep their
    values. Without --allow-namespace, only the current namespace may use a new domain.
    """
    settings = cluster.api.get(_SETTINGS)
    if not acme_directory and not _acme(settings).get("directory"):
        raise Failure("no ACME server is configured", f"for Let's Encrypt, add --acme-directory {LETS_ENCRYPT}")
    old = next((each for each in _solvers(settings) if each["domain"] == domain), {})
    given = {
        "domain": domain,
        "provider": provider,
        # A new Secret lets one write replace the settings and the credential together.
        "secretName": None if credential is None else f"acme-dns-{secrets.token_hex(4)}",
        "namespaces": _namespaces(old.get("namespaces") or list(allowed or [cluster.namespace]), allowed, removed),
        "nameserver": nameserver,
        "tsigKeyName": tsig_key_name,
        "tsigAlgorithm": tsig_algorithm,
        "resolvers": list(filter(None, resolvers)) if resolvers else None,
        "propagationSeconds": math.ceil(duration_seconds(propagation_timeout)) if propagation_timeout else None,
    }
    dropped = () if provider in (None, old.get("provider")) else _PROVIDER_FIELDS
    solver = {key: value for key, value in old.items() if key not in dropped}
    solver |= {key: value for key, value in given.items() if value is not None}
    if "provider" not in solver or "secretName" not in solver:
        raise click.UsageError("a new domain or provider needs --provider and --secret-file")
    solvers = [solver if each is old else each for each in _solvers(settings)] + ([] if old else [solver])
    changes = {"dns01": solvers, **({"directory": acme_directory} if acme_directory else {})}
    _patch_acme(cluster, settings, changes, dry_run=True)
    if not skip_check and (error := _check_solver(cluster, solver, credential)):
        raise Failure(error, "nothing was changed: correct the options and run the command again")
    if credential is not None:
        metadata = {"name": solver["secretName"], "annotations": {_CREATED_FOR: domain}}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"secret": credential}}
        cluster.api.request("POST", _SECRETS, secret)
    try:
        _patch_acme(cluster, settings, changes)
    except (BadRequest, Conflict, Forbidden, Invalid):
        _delete_unused_secret(cluster, solver, _solvers(settings))
        raise
    if old:
        _delete_unused_secret(cluster, old, solvers)
    echo(f"{domain} now uses DNS challenges in these namespaces: {', '.join(solver['namespaces'])}")


@dns_commands.command("list")
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the domains and their DNS providers."""
    solvers = _solvers(cluster.api.get(_SETTINGS))
    if output_format:
        printing.show_object({"items": solvers}, output_format)
    elif solvers:
        printing.TextTable(["Domain", "Provider", "Namespaces", "Secret"]).show(
            [each["domain"], each["provider"], ",".join(each["namespaces"]), each["secretName"]] for each in solvers
        )
    else:
        echo(_NONE_CONFIGURED, err=True)


@dns_commands.command()
@click.argument("domain", type=_normalize_domain, required=False)
@with_cluster
def check(cluster: Cluster, domain: str | None) -> None:
    """Create and remove a test record, by default in every domain."""
    settings = cluster.api.get(_SETTINGS)
    if not (solvers := [_find_solver(settings, domain)] if domain else _solvers(settings)):
        raise Failure("no DNS provider is configured", "orchestr8 certificate dns set --help", NOT_FOUND)
    if errors := [error for each in solvers if (error := _check_solver(cluster, each, None))]:
        raise Failure("; ".join(errors), "change the settings with `orchestr8 certificate dns set DOMAIN`")


@dns_commands.command()
@click.argument("domain", type=_normalize_domain)
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, domain: str) -> None:
    """Stop using DNS challenges for a domain.

    Its certificates are kept. The Secret with the credential is deleted if `set` created it.
    """
    settings = cluster.api.get(_SETTINGS)
    solver = _find_solver(settings, domain)
    others = [each for each in _solvers(settings) if each is not solver]
    _patch_acme(cluster, settings, {"dns01": others})
    _delete_unused_secret(cluster, solver, others)
    echo(f"removed the DNS provider of {domain}; its certificates are kept")


def _acme(settings: Document) -> Document:
    return dict(settings.get("spec", {}).get("ingress", {}).get("acme", {}))


def _solvers(settings: Document) -> list[Document]:
    return list(_acme(settings).get("dns01", ()))


def _find_solver(settings: Document, domain: str) -> Document:
    for solver in _solvers(settings):
        if solver["domain"] == domain:
            return solver
    raise Failure(f"{domain} has no DNS provider", "orchestr8 certificate dns list", NOT_FOUND)


def _namespaces(current: list[str], allowed: tuple[str, ...], removed: tuple[str, ...]) -> list[str]:
    if unknown := [each for each in removed if each not in current]:
        raise click.UsageError(f"cannot remove namespace {unknown[0]}: the list contains only {', '.join(current)}")
    return [each for each in dict.fromkeys((*current, *allowed)) if each not in removed]


def _patch_acme(cluster: Cluster, before: Document, changes: Document, *, dry_run: bool = False) -> None:
    current = cluster.api.get(_SETTINGS)  # its status may have changed during the check
    if _acme(current) != _acme(before):
        raise Conflict("someone else has changed the ACME settings: run the command again")
    metadata = {"resourceVersion": current["metadata"]["resourceVersion"]}
    path = with_query(_SETTINGS, {"dryRun": "All" if dry_run else ""})
    patch = {"metadata": metadata, "spec": {"ingress": {"acme": changes}}}
    cluster.api.request("PATCH", path, patch, content_type=MERGE)


def _check_solver(cluster: Cluster, solver: Document, credential: str | None) -> str:
    """Return the error, or "" if the solver works."""
    with printing.ProgressLine() as progress:
        progress.update(f"creating a test record for {solver['domain']}")
        body = {"solver": solver, "credential": credential}
        result = cluster.api.request("POST", "/orchestr8/v1/dns01-check", body).json()
    if "record" in result:
        echo(f"created and removed a test record at {result['record']}")
    return str(result.get("error", ""))


def _delete_unused_secret(cluster: Cluster, solver: Document, in_use: list[Document]) -> None:
    if all(each["secretName"] != solver["secretName"] for each in in_use):
        path = f"{_SECRETS}/{solver['secretName']}"
        with contextlib.suppress(NotFound):
            if _CREATED_FOR in cluster.api.get(path)["metadata"].get("annotations", {}):
                cluster.api.request("DELETE", path)
