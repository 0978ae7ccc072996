"""The `login` and `logout` commands. kubectl runs `login` for every command, so imports must stay light."""

from __future__ import annotations

import json
import re
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from urllib.parse import urlsplit

import click

from orchestr8.cli.options.arguments import option_value
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.failures import Failure, reporting_errors
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.cli.transport.token_cache import CREDENTIAL_OPTION, TokenCache
from orchestr8.client.access import kubeconfig_paths
from orchestr8.client.exec_plugin import V1BETA1
from orchestr8.util.names import host_port

_API_PORT = 6443


@click.command(
    epilog="""\b
Examples:
  orchestr8 login https://cluster.example.org:6443  # Log in with your browser
  orchestr8 login cluster.example.org --flow device  # Confirm a code on another device
  orchestr8 login cluster.example.org --context work -n shop

The command adds a context to your kubeconfig and makes it current. Other entries are not changed.
"""
)
@click.argument("url")
@click.option("--ca-fingerprint", metavar="SHA256", help="Fingerprint of the cluster's CA; default: ask to confirm it.")
@click.option(
    "--flow", type=click.Choice(["browser", "device"]), help="Login flow; default: device if there is no display."
)
@click.option(
    "--port", type=click.IntRange(1, 65535), help="Local port for the browser's redirect; default: 8000 or 18000."
)
@click.option("--timeout", default="10m", metavar="DURATION", help="Time to wait for the login; default: 10m.")
@click.option("--context", metavar="NAME", help="Name of the context to add; default: the host name in the URL.")
@click.option("-n", "--namespace", metavar="NAME", help="Default namespace of the context.")
@click.option(
    "--kubeconfig", envvar="KUBECONFIG", metavar="FILE", help="Kubeconfig file; default: $KUBECONFIG or ~/.kube/config."
)
@click.option(CREDENTIAL_OPTION, metavar="USER", help="Print the token of a logged-in user; kubectl runs this.")
def login(
    url: str,
    ca_fingerprint: str | None,
    flow: str | None,
    port: int | None,
    timeout: str,
    exec_credential: str | None,
    **_: str | None,
) -> None:
    """Log in to a cluster with single sign-on."""
    server = _parse_server(url)
    with reporting_errors(api_hints=False):
        if exec_credential is not None:
            _print_credential(TokenCache(server, exec_credential))
        else:
            _log_in(server, _parse_fingerprint(ca_fingerprint), flow, port, duration_seconds(timeout))


@click.command(
    epilog="""\b
Examples:
  orchestr8 logout                 # Log out of the current context
  orchestr8 logout --context work  # Log out of another context

The context stays in your kubeconfig, and you stay logged in at the identity provider.
"""
)
@with_cluster
def logout(cluster: Cluster) -> None:
    """Delete the tokens that `login` saved."""
    cache = cluster.access.token_source
    if not isinstance(cache, TokenCache):
        raise Failure(
            f"the context {cluster.access.context} was not created by `orchestr8 login`", "choose one with --context"
        )
    cache.delete()
    echo(f"Logged {cache.user} out of {cache.server}.")


def _log_in(server: str, fingerprint: str | None, flow: str | None, port: int | None, timeout_seconds: float) -> None:
    from orchestr8.cli.access.login import flows, server_trust
    from orchestr8.cli.access.login.login_context import LoginContexts
    from orchestr8.cli.output.printing import print_warnings

    kubeconfig, requested, namespace = map(option_value, ("kubeconfig", "context", "namespace"))
    if namespace and not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", namespace):
        raise click.UsageError(f"--namespace {namespace!r} is invalid: use up to 63 lower-case letters, digits and '-'")
    paths = kubeconfig_paths(kubeconfig)
    LoginContexts(paths).choose_name(server, requested)  # report a conflict before the user has to type a password
    access = server_trust.establish_trust(server, fingerprint, paths)
    tokens = flows.log_in(access, flow, port, timeout_seconds)
    if access.ca_pem:  # the system's CAs cannot verify the masters behind a reverse proxy
        access = replace(access, servers=tuple(dict.fromkeys((server, *tokens.servers))))

    cache, contexts = TokenCache(server, tokens.user), LoginContexts(paths)
    name = contexts.choose_name(server, requested, tokens.user)
    cache.save(access, tokens)
    contexts.write(name, access, cache, namespace)
    echo(f"Logged in as {tokens.user} (groups: {', '.join(tokens.groups) or 'none'}).")
    echo(f"The current context in {contexts.path} is {name}, for orchestr8 and kubectl.")
    if contexts.current not in ("", name):
        option = f" --kubeconfig={shlex.quote(str(contexts.path))}" if kubeconfig and len(paths) == 1 else ""
        echo(f"To switch back:  orchestr8 kubectl config use-context {shlex.quote(contexts.current)}{option}")
    print_warnings(tokens.warnings)
    if not tokens.refresh_token:
        echo(f"This login cannot be renewed, and expires in {tokens.expires_in / 60:.0f} min.", err=True)


def _print_credential(cache: TokenCache) -> None:
    current = cache.current()
    expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(current.refresh_at))
    status = {"token": current.id_token, "expirationTimestamp": expiry}
    click.echo(json.dumps({"apiVersion": V1BETA1, "kind": "ExecCredential", "status": status}))


def _parse_server(text: str) -> str:
    """Normalize a URL, which may be the dashboard's. A bare host name gets the API's default port."""
    text, has_scheme = text.strip(), "://" in text
    with suppress(ValueError):
        url = urlsplit(text if has_scheme else f"https://{text}")
        host = (url.hostname or "").encode("idna").decode()
        is_plain = url.username is None and url.path.rstrip("/") in ("", "/ui") and url.port != 0
        if url.scheme == "https" and re.fullmatch(r"[\w.:-]+", host) and is_plain:
            return f"https://{host_port(host, url.port or (443 if has_scheme else _API_PORT))}"
    raise click.UsageError(f"URL must be the cluster's address, such as https://cluster.example.org:{_API_PORT}")


def _parse_fingerprint(text: str | None) -> str | None:
    if text is None:
        return None
    digits = text.strip().lower().removeprefix("sha256:")
    if not re.fullmatch(r"[0-9a-f]{64}", digits):
        raise click.UsageError("--ca-fingerprint must be sha256: followed by 64 hexadecimal digits")
    return f"sha256:{digits}"
