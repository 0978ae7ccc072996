"""The `token` command, which manages join tokens.

A token is stored as a hash in a Secret of type bootstrap.kubernetes.io/token in kube-system. The store does not exist
before the first quorum, so the first master keeps tokens for the other masters in its state directory
(`token for-member`).
"""

from __future__ import annotations

import base64
import datetime as dt
import json
import random
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import click

from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET
from orchestr8.cli.access.local_master import local_master_settings
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import reporting_errors
from orchestr8.cli.output.printing import format_duration
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster, duration_seconds
from orchestr8.errors import BadRequest, ConfigError, NotFound

if TYPE_CHECKING:
    from orchestr8.pki import join_tokens

_RPC_PORT = 7443
_LOCAL = ("127.0.0.1", "::1", "localhost")


@click.group(
    epilog="""\b
Examples:
  orchestr8 token create                     # For one worker, valid for an hour
  orchestr8 token create --uses 20 --ttl 4h  # For 20 workers, valid for 4 hours
  orchestr8 token for-member m2              # For master m2, before the cluster has a quorum
  orchestr8 token list
"""
)
def token() -> None:
    """Create, list and delete join tokens."""


@token.command()
@click.option("--role", type=click.Choice(("worker", "master")), default="worker", show_default=True)
@click.option(
    "--uses", type=click.IntRange(1, 1000), default=1, show_default=True, help="Number of hosts that can use the token."
)
@click.option("--ttl", metavar="TIME", help="Lifetime of the token; default: 1h for a worker, 15m for a master.")
@click.option("--address", metavar="HOST:PORT", help="RPC address of the master to use in the join command.")
@click.option("--name", default="", metavar="NAME", help="The only name that may join with the token.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the token.")
@with_cluster
def create(
    cluster: Cluster, role: str, uses: int, ttl: str | None, address: str | None, name: str, quiet: bool
) -> None:
    """Create a token and print the join command."""
    join_token, lifetime = create_token(cluster, role, uses=uses, ttl=ttl, name=name.lower())
    if quiet:
        click.echo(join_token.text())
        return
    options = " --master" if role == "master" else ""
    options += f" --name {name.lower() or 'NAME'}" if name or options else ""
    click.echo(f"orchestr8 join {quote(address or rpc_address(cluster))} {quote(join_token.text())}{options}")
    where = "the new host" if uses == 1 else f"up to {uses} new hosts"
    echo(f"Run this command as root on {where}. It is valid for {format_duration(lifetime.total_seconds())}.", err=True)
    echo("If orchestr8 is not installed there, copy the binary first and run it as ./orchestr8.", err=True)


def create_token(
    cluster: Cluster, role: str, *, uses: int, ttl: str | None, name: str = ""
) -> tuple[join_tokens.JoinToken, dt.timedelta]:
    """Create a token and return it with its lifetime. If ``name`` is given, only that host may use it."""
    from orchestr8.api.encoding import canonical  # unlike the codec, it does not import every kind
    from orchestr8.pki import ca, join_tokens

    if cluster.access.ca_pem is None:
        raise ConfigError(
            "this kubeconfig lacks the cluster CA, which a token must pin: get a kubeconfig from a master"
        )
    default = join_tokens.WORKER_TTL if role == "worker" else join_tokens.MASTER_TTL
    lifetime = dt.timedelta(seconds=duration_seconds(ttl)) if ttl else default
    join_token = join_tokens.new(random.SystemRandom(), ca.spki_sha256(_servers_ca(cluster, cluster.access.ca_pem)))
    secret = join_tokens.stored(join_token, role=role, uses=uses, expires=dt.datetime.now(dt.UTC) + lifetime, name=name)
    path = cluster.find("secrets").path(join_tokens.NAMESPACE)
    cluster.api.request("POST", path, json.loads(canonical.encode(secret)))
    return join_token, lifetime


def _servers_ca(cluster: Cluster, trusted_pem: bytes) -> bytes:
    """Return the CA that signs the masters' certificates. A kubeconfig created during a rotation has two CAs."""
    if trusted_pem.count(b"BEGIN CERTIFICATE") < 2:
        return trusted_pem
    published = cluster.api.get(cluster.find("configmaps").path("kube-system", "kube-root-ca.crt"))
    return str(published["data"]["ca.crt"]).encode()


def rpc_address(cluster: Cluster) -> str:
    """Return the RPC address of the connected master, for use in a join command."""
    url = urlsplit(cluster.api.server)
    if url.hostname not in _LOCAL:
        return f"{url.netloc.removesuffix(f':{url.port}')}:{_RPC_PORT}"
    response = cluster.api.get(MASTERS_PATH)
    return next(str(each["address"]) for each in response["masters"] if each["name"] == response["answeredBy"])


@token.command("for-member")
@click.argument("member", metavar="NAME")
@click.option("--data-dir", type=click.Path(path_type=Path), help="State directory of this master.")
@click.option("--config", type=click.Path(path_type=Path, exists=True), help="Configuration file of this master.")
def for_member(member: str, data_dir: Path | None, config: Path | None) -> None:
    """Create a token for a master listed in [members].

    Run this on the first master. It does not need a quorum.
    """
    with reporting_errors(api_hints=False):
        click.echo(member_line(member, data_dir, config))


def member_line(member: str, data_dir: Path | None, config: Path | None) -> str:
    """Return the join command for the host of ``member``."""
    from orchestr8.pki import ca, files
    from orchestr8.pki.join_tokens import BootstrapTokens

    settings = local_master_settings(config, data_dir)
    if member not in settings.members or member == settings.master.name:
        others = ", ".join(sorted(settings.members.keys() - {settings.master.name})) or "none"
        raise BadRequest(f"[members] does not list another master {member!r}; other masters: {others}")
    directory = Path(settings.master.data_dir)
    authority = files.load_authority(directory / "pki")
    if authority is None:
        raise ConfigError(
            f"{directory}/pki has no cluster CA: run this on the first master, after `orchestr8 master init`"
        )
    join_token = BootstrapTokens(directory / "bootstrap-tokens").create(
        member,
        source=random.SystemRandom(),
        ca_sha256=ca.spki_sha256(authority.certificate_pem),
        now=dt.datetime.now(dt.UTC),
    )
    return (
        f"orchestr8 join {quote(settings.members[settings.master.name])} {quote(join_token.text())} --master --name "
        f"{quote(member)}"
    )


@token.command("list")
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List unused tokens and their expiry times."""
    fields = {"id": "token-id", "role": "role", "usesLeft": "uses", "expiration": "expiration"}
    tokens = [
        {key: _field(secret, name) for key, name in fields.items()}
        for secret in cluster.api.get(cluster.find("secrets").path("kube-system")).get("items") or ()
        if secret.get("type") == BOOTSTRAP_TOKEN_SECRET
    ]
    if output_format:
        printing.show_object({"items": tokens}, output_format)
    elif tokens:
        printing.TextTable(["Id", "Role", "Uses left", "Until"]).show(
            [each["id"], each["role"], each["usesLeft"], each["expiration"][:16].replace("T", " ") + " UTC"]
            for each in tokens
        )
    else:
        echo("No tokens found. Create one with `orchestr8 token create`.", err=True)


@token.command()
@click.argument("ids", nargs=-1, required=True, metavar="ID...")
@ignored_yes_option
@with_cluster
def delete(cluster: Cluster, ids: tuple[str, ...]) -> None:
    """Delete tokens by ID or by their full text."""
    secrets = cluster.find("secrets")
    for each in ids:
        token_id = each.split(".")[1] if each.startswith("o8.") else each
        try:
            cluster.api.request("DELETE", secrets.path("kube-system", f"bootstrap-token-{token_id}"))
        except NotFound as error:
            raise NotFound(f"token {token_id} does not exist or was used up: see `orchestr8 token list`") from error
        echo(f"token {token_id} removed")


def _field(secret: dict[str, Any], name: str) -> str:
    return base64.b64decode((secret.get("data") or {}).get(name, "")).decode(errors="replace")
