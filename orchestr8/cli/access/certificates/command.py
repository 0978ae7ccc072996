"""The `certificate` command and its alias `cert`: signing requests, CA rotation and revocation."""

from __future__ import annotations

import json
import time
from shlex import quote
from typing import Any

import click

from orchestr8.cli.access.certificates.acme import acme_commands
from orchestr8.cli.access.certificates.dns import dns_commands
from orchestr8.cli.access.local_master import CERTIFICATES, ROOT_USER, renew_own_kubeconfig
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.errors import BadRequest, OutcomeUnknown, Unauthenticated, Unavailable

_POLL_SECONDS = 0.5
_DAY_SECONDS = 86_400
_OWN_KUBECONFIG = "orchestr8 kubeconfig -o ~/.kube/config"
_CSR_KIND = "certificatesigningrequests"
_DONE = {"Approved": "approved", "Denied": "denied"}

Report = dict[str, Any]

_EXAMPLES = """\b
Examples:
  orchestr8 certificate status              # List certificates and their expiry dates
  orchestr8 certificate acme enable         # Get the sites' certificates from Let's Encrypt
  orchestr8 certificate rotate-ca           # Create a new CA; the old one is trusted for another day
  orchestr8 certificate rotate-ca --finish  # Drop the old CA now
  orchestr8 certificate revoke jo           # Revoke jo's kubeconfigs and role bindings
  orchestr8 certificate approve jo          # Approve a request from `orchestr8 get csr`
"""


@click.group(epilog=_EXAMPLES)
def certificate() -> None:
    """Approve certificate requests, rotate the CA and revoke access."""


certificate.add_command(acme_commands)
certificate.add_command(dns_commands)
cert = click.Group("cert", certificate.commands, help="Alias of `orchestr8 certificate`.", epilog=_EXAMPLES)


@certificate.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_names(_CSR_KIND))
@with_change_options
@with_cluster
def approve(cluster: Cluster, names: tuple[str, ...], sender: ChangeSender) -> None:
    """Approve certificate signing requests."""
    _set_approval(cluster, names, sender, "Approved", "Denied")


@certificate.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_names(_CSR_KIND))
@with_change_options
@with_cluster
def deny(cluster: Cluster, names: tuple[str, ...], sender: ChangeSender) -> None:
    """Deny certificate signing requests."""
    _set_approval(cluster, names, sender, "Denied", "Approved")


@certificate.command("ingress-ca", epilog="\b\nExample:\n  orchestr8 certificate ingress-ca shop.example.org > ca.crt")
@click.argument("hosts", nargs=-1, required=True, metavar="HOSTNAME...")
@with_cluster
def ingress_ca(cluster: Cluster, hosts: tuple[str, ...]) -> None:
    """Print the CA that signs a host's certificate without ACME.

    The CA can sign only for these host names and their subdomains. It grants no access to the cluster.
    """
    from orchestr8.cli.objects.site import HttpsSite, ca_command

    sites = [HttpsSite(cluster, host) for host in hosts]
    report = sites[0].report()
    if not report["ca"]:
        reason = {
            "acme": "its certificate comes from ACME",
            "user": "its Secret holds a user's own certificate",
            "cluster": "its Ingress is being changed, or no longer requests a certificate from the cluster",
        }.get(report["issuer"], f"no Ingress in namespace {cluster.namespace} has a certificate from one")
        raise Failure(f"the cluster has no CA for {sites[0].host}: {reason}", "orchestr8 get ingress -A", NOT_FOUND)
    if others := set(report["caHosts"]) - {each.host for each in sites}:
        hint = f"to trust it for all of its hosts: {ca_command(report, cluster.namespace)}"
        raise Failure(f"the CA can also sign for {', '.join(sorted(others))}", hint)
    click.echo(report["ca"], nl=False)


def _set_approval(cluster: Cluster, names: tuple[str, ...], sender: ChangeSender, decision: str, opposite: str) -> None:
    for name in names:
        item = ResourceRef(cluster.find(_CSR_KIND), name.rpartition("/")[2])
        request = cluster.get(item)
        conditions = (request.get("status") or {}).get("conditions") or []
        types = {condition["type"] for condition in conditions}
        if opposite in types:
            raise BadRequest(f"request {item.name} is already {_DONE[opposite]}, which cannot be undone")
        if decision not in types:
            message = f"This CSR was {_DONE[decision]} by `orchestr8 certificate`."
            new_condition = {"type": decision, "status": "True", "reason": f"Orchestr8{decision}", "message": message}
            body = {**request, "status": {**(request.get("status") or {}), "conditions": [*conditions, new_condition]}}
            request = sender.send(cluster, "PUT", cluster.path(item, "approval"), body)
        sender.show(item, request, _DONE[decision])


@certificate.command()
@click.option("-o", "--output", "output_format", type=click.Choice(("json",)), help="Output format.")
@with_cluster
def status(cluster: Cluster, output_format: str | None) -> None:
    """Show certificates, revocations and CA rotation progress."""
    report = _request(cluster, "GET")
    if output_format:
        click.echo(json.dumps(report, indent=2))
        return
    rows = [["ca", each["name"], "", _format_expiry(each), _authority_note(each)] for each in report["authorities"]]
    rows += [
        [each["role"], each["name"], each.get("issuer", ""), _format_expiry(each), _host_note(each)]
        for each in report["hosts"]
    ]
    rows += [
        ["person", each["name"], each["issuer"], _format_expiry(each), _user_note(each)] for each in report["people"]
    ]
    rows += [["revoked", name, "", "", f"all issued until {_format_utc(at)}"] for name, at in report["revoked"].items()]
    printing.TextTable(["Kind", "Name", "Issuer", "Ends", "Note"]).show(rows)
    if report["rotation"] is not None:
        echo(f"\nRotation: {report['rotation']['line']}")
        if not report["rotation"]["finished"]:
            _print_affected(report)


@certificate.command("rotate-ca")
@click.option("--overlap", metavar="TIME", help="How long from now to trust both CAs; default: 24h.")
@click.option("--finish", is_flag=True, help="Finish the current rotation now by dropping the old CA.")
@click.option("--shut-out", multiple=True, metavar="HOST", help="Do not wait for this host; it will have to rejoin.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option(
    "--wait/--no-wait", default=True, show_default=True, help="Wait until all hosts have switched to the new CA."
)
@with_cluster
def rotate_ca(
    cluster: Cluster, overlap: str | None, finish: bool, shut_out: tuple[str, ...], timeout: str, wait: bool
) -> None:
    """Rotate the cluster CA without downtime.

    Both CAs are trusted until the overlap has passed and every host has confirmed the new one. The cluster then drops
    the old CA automatically. Users need new kubeconfigs before that. If a rotation is already in progress, this command
    follows it.
    """
    if finish and overlap is not None:
        raise click.UsageError("--finish cannot be combined with --overlap")
    wait_seconds = duration_seconds(timeout)
    body = {
        "overlapSeconds": duration_seconds(overlap) if overlap is not None else None,
        "finish": finish,
        "shutOut": [name for names in shut_out for name in names.split(",")],
    }
    before = _request(cluster, "GET")
    started_at = _request(cluster, "POST", "/rotate", body)["startedAt"]
    if not wait:
        echo("The rotation continues in the background. Check its progress with `orchestr8 certificate status`.")
        return
    report = _wait_for_rotation(cluster, started_at, wait_seconds)
    if report is None:
        echo("Rotation: the old CA is being dropped, so this kubeconfig is no longer valid")
        if before["rotation"] is None or before["rotation"]["step"] == "drop":
            before = {"rotation": None, "people": [{**each, "mustFetch": True} for each in before["people"]]}
    else:
        echo(f"Rotation: {report['rotation']['line']}")
    _print_affected(report or before)


@certificate.command()
@click.argument("name", metavar="USER")
@click.option("--force", is_flag=True, help="Allow revoking your own access.")
@with_cluster
def revoke(cluster: Cluster, name: str, force: bool) -> None:
    """Revoke a user's access.

    All certificates issued to the user so far are rejected, and the user is removed from all role bindings. The
    user's operations are cancelled, unless they have begun their changes. A kubeconfig that you create later for the
    same name will work.

    Existing single sign-on tokens and sessions are rejected too. To prevent new logins, disable the user at the
    provider.
    """
    result = revoke_name(cluster, name, force=force)
    echo(f"revoked all certificates issued to {name} so far")
    for binding in result["bindings"]:
        echo(f"removed from {binding}")
    for each in result.get("cancelledOperations", ()):
        echo(f"cancelled operation {each['namespace']}/{each['name']}")
    for each in result.get("continuingOperations", ()):
        subject = f"operation {each['namespace']}/{each['name']}"
        fate = "It is undone if it needs a permission that the user has lost"
        echo(
            f"warning: {subject} continues, because it has begun its changes. {fate}. To cancel it:  {each['cancel']}",
            err=True,
        )
    if result.get("singleSignOn"):
        echo("existing single sign-on tokens are revoked too: to prevent new tokens, disable the user at the provider")
    if not result["wasKnown"]:
        echo(f"warning: no certificate or binding found for {name}: see `orchestr8 certificate status`", err=True)
    if result["notReached"]:
        echo(
            f"warning: unreachable hosts will be updated when they reconnect: {', '.join(result['notReached'])}",
            err=True,
        )
    if name == ROOT_USER:
        if (path := renew_own_kubeconfig(cluster)) is not None:
            echo(f"{path} has a new certificate")
        echo(f"To get a new kubeconfig, run as root on any master:  {_OWN_KUBECONFIG}")


def revoke_name(cluster: Cluster, name: str, *, force: bool = False) -> Report:
    """Revoke the certificates of a user or of ``system:node:NAME``."""
    return _request(cluster, "POST", "/revoke", {"name": name, "force": force})


def _request(cluster: Cluster, method: str, path: str = "", body: Report | None = None) -> Report:
    response: Report = cluster.api.request(method, CERTIFICATES + path, body).json()
    return response


def _wait_for_rotation(cluster: Cluster, started_at: float, wait_seconds: float) -> Report | None:
    """Wait until the rotation finishes or only waits for the overlap to pass, and return the report.

    Return None if this kubeconfig becomes invalid first. Raises Failure after ``wait_seconds``.
    """
    deadline, line, hint = (
        cluster.clock.monotonic_seconds() + wait_seconds,
        "the rotation has started",
        "orchestr8 certificate status",
    )
    with printing.ProgressLine() as progress:

        def renewed() -> bool:
            if (path := renew_own_kubeconfig(cluster)) is not None:
                progress.print_line(f"{path} now has a certificate from the new CA")
            return path is not None

        while cluster.clock.monotonic_seconds() <= deadline:
            try:
                report = _request(cluster, "GET")
            except (Unavailable, OutcomeUnknown) as error:
                line = error.message
            except Unauthenticated:
                if not renewed():
                    return None
            else:
                if renewed():
                    continue
                # A master that is cut off from the others may still report the previous rotation.
                if (rotation := report["rotation"]) is not None and rotation["startedAt"] >= started_at:
                    if rotation["rests"]:
                        return report
                    line = rotation["line"]
                    if (without := _shut_out_line(rotation)) not in ("", hint):
                        progress.print_line(hint := without, err=True)
            progress.update(line)
            cluster.clock.sleep(_POLL_SECONDS)
    raise Failure(f"{line}; the rotation continues in the background", hint, TIMED_OUT)


def _shut_out_line(rotation: Report) -> str:
    offline = sorted({each["name"] for each in rotation["waitingFor"] if not each["present"]})
    if not offline or rotation["step"] != "sign":
        return ""
    names = ",".join(offline)
    return (
        f"The old CA is kept until {names} is back. To continue without waiting:  orchestr8 certificate "
        f"rotate-ca --shut-out {quote(names)}"
    )


def _print_affected(report: Report) -> None:
    """Print the users, pods, Secrets and hosts that stop working when the old CA is dropped."""
    rotation = report["rotation"] or {}
    people = [each["name"] for each in report["people"] if each["mustFetch"] and each["name"] != ROOT_USER]
    lists = {
        "These users need a new kubeconfig (run `orchestr8 kubeconfig` on a master)": people,
        "These pods use the API and may have cached the old CA; restart them": rotation.get("pods"),
        "These Secrets have a new token; update any copies": rotation.get("tokenSecrets"),
        "These hosts are shut out and must run `orchestr8 join ADDRESS TOKEN --force`": rotation.get("shutOut"),
    }
    for title, names in lists.items():
        if names:
            echo(f"{title}:\n  {', '.join(names)}")
    echo(f"All other kubeconfigs of {ROOT_USER} must be recreated too. On a master:  {_OWN_KUBECONFIG}")
    if rotation.get("step") == "sign":
        echo(_shut_out_line(rotation) or "To drop the old CA sooner:  orchestr8 certificate rotate-ca --finish")


def _authority_note(authority: Report) -> str:
    uses = [what for what in ("clients", "servers") if authority[f"signs{what.title()}"]]
    return f"signs for {' and '.join(uses)}" if uses else "trusted"


def _host_note(host: Report) -> str:
    return "renews automatically" if "issuer" in host else "not reported" if host["present"] else "offline"


def _user_note(person: Report) -> str:
    return "needs a new kubeconfig" if person["mustFetch"] else "" if person["issuer"] else "known from a binding"


def _format_expiry(certificate: Report) -> str:
    if (at := certificate.get("notAfter")) is None:
        return ""
    return f"{time.strftime('%Y-%m-%d', time.gmtime(at))} ({int((at - time.time()) // _DAY_SECONDS)}d)"


def _format_utc(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))
