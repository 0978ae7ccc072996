"""Show certificates, rotate the cluster's CA and withdraw a person's access, for `orchestr8 cert`."""

from __future__ import annotations

import json
import time
from typing import Any

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.local_master import CERTIFICATES, ROOT_USER, renew_own_kubeconfig
from orchestr8.errors import Conflict, NotFound, OutcomeUnknown, Unauthenticated, Unavailable

_POLL_SECONDS = 0.5
_DAY_SECONDS = 86_400
_OWN_KUBECONFIG = "orchestr8 kubeconfig -o ~/.kube/config"

Report = dict[str, Any]


@click.group(
    epilog="""\b
Examples:
  orchestr8 cert status                     which certificates there are, and when they end
  orchestr8 cert rotate-ca                  a new CA; the old one is trusted for another day
  orchestr8 cert rotate-ca --finish         drop the old one now
  orchestr8 cert revoke jo                  jo's kubeconfigs and bindings end at once
"""
)
def cert() -> None:
    """Show certificates, rotate the cluster's CA, and withdraw a person's access."""


@cert.command()
@click.option("-o", "--output", "form", type=click.Choice(("json",)), help="Print it for programs.")
@with_cluster
def status(cluster: Cluster, form: str | None) -> None:
    """Show the CA, the certificates of hosts and people, who is revoked, and how far a rotation is."""
    report = _request(cluster, "GET")
    if form:
        click.echo(json.dumps(report, indent=2))
        return
    rows = [["ca", each["name"], "", _ends(each), _use(each)] for each in report["authorities"]]
    rows += [
        [each["role"], each["name"], each.get("issuer", ""), _ends(each), _renewal(each)] for each in report["hosts"]
    ]
    rows += [["person", each["name"], each["issuer"], _ends(each), _about(each)] for each in report["people"]]
    rows += [["revoked", name, "", "", f"all issued until {_utc(at)}"] for name, at in report["revoked"].items()]
    output.TextTable(["Kind", "Name", "Issuer", "Ends", "Note"]).show(rows)
    if report["rotation"] is not None:
        click.echo(f"\nRotation: {report['rotation']['line']}")
        if not report["rotation"]["finished"]:
            _print_concerned(report)


@cert.command("rotate-ca")
@click.option("--overlap", metavar="TIME", help="How long from now both CAs are trusted; default: 24h.")
@click.option("--finish", is_flag=True, help="Drop the old CA of the running rotation now.")
@click.option("--shut-out", multiple=True, metavar="HOST", help="Do not wait for this host; it must join again.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the hosts have followed.")
@with_cluster
def rotate_ca(
    cluster: Cluster, overlap: str | None, finish: bool, shut_out: tuple[str, ...], timeout: str, wait: bool
) -> None:
    """Replace the cluster's CA while everything runs, or follow the running rotation.

    Both CAs are trusted until the overlap has passed and every host has confirmed; the cluster then drops the old one
    by itself. Meanwhile people fetch new kubeconfigs.
    """
    if finish and overlap is not None:
        raise click.UsageError("--finish ends the overlap now: give it or --overlap")
    wait_seconds = duration_seconds(timeout)
    body = {
        "overlapSeconds": duration_seconds(overlap) if overlap is not None else None,
        "finish": finish,
        "shutOut": [name for names in shut_out for name in names.split(",")],
    }
    before = _request(cluster, "GET")
    started_at = _request(cluster, "POST", "/rotate", body)["startedAt"]
    if not wait:
        click.echo("The rotation goes on by itself: `orchestr8 cert status` shows how far it is, and whom it concerns.")
        return
    report = _follow(cluster, started_at, wait_seconds)
    if report is None:
        click.echo("Rotation: the old CA is being dropped, and this kubeconfig has ended with it")
        if before["rotation"] is None or before["rotation"]["step"] == "drop":
            before = {"rotation": None, "people": [{**each, "mustFetch": True} for each in before["people"]]}
    else:
        click.echo(f"Rotation: {report['rotation']['line']}")
    _print_concerned(report or before)


@cert.command()
@click.argument("name", metavar="USER")
@click.option("--force", is_flag=True, help="Also if you are this user.")
@with_cluster
def revoke(cluster: Cluster, name: str, force: bool) -> None:
    """Withdraw a person's access: refuse all certificates issued so far, and take the name out of all bindings.

    A kubeconfig that is made afterwards for the same name works.
    """
    result = revoke_name(cluster, name, force=force)
    click.echo(f"all certificates of {name} issued so far are refused")
    for binding in result["bindings"]:
        click.echo(f"removed from {binding}")
    if not result["wasKnown"]:
        click.echo(f"warning: no certificate or binding of {name} was known: see `orchestr8 cert status`", err=True)
    if result["notReached"]:
        click.echo(f"warning: not reached, and told when back: {', '.join(result['notReached'])}", err=True)
    if name == ROOT_USER:
        if (path := renew_own_kubeconfig(cluster)) is not None:
            click.echo(f"{path} has a new certificate")
        click.echo(f"For a new one, as root on any master:  {_OWN_KUBECONFIG}")


def revoke_name(cluster: Cluster, name: str, *, force: bool = False) -> Report:
    """Revoke the certificates of a user, or of ``system:node:NAME``. Raises Conflict while masters are too old."""
    return _request(cluster, "POST", "/revoke", {"name": name, "force": force})


def _request(cluster: Cluster, method: str, path: str = "", body: Report | None = None) -> Report:
    try:
        answer: Report = cluster.api.request(method, CERTIFICATES + path, body).json()
    except NotFound as error:
        raise Conflict(
            f"{cluster.api.server} runs an older version without `cert`: upgrade every host first"
        ) from error
    return answer


def _follow(cluster: Cluster, started_at: float, wait_seconds: float) -> Report | None:
    """Return the report once the rotation rests; None if this kubeconfig has ended with the old CA before that.

    Raises Failure after ``wait_seconds``.
    """
    deadline, line, hint = time.monotonic() + wait_seconds, "the rotation has started", "orchestr8 cert status"
    with output.ProgressLine() as progress:

        def renewed() -> bool:
            if (path := renew_own_kubeconfig(cluster)) is not None:
                progress.say(f"{path} has a certificate of the new CA")
            return path is not None

        while time.monotonic() <= deadline:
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
                # A master without contact to the others may still show the rotation before this one.
                if (rotation := report["rotation"]) is not None and rotation["startedAt"] >= started_at:
                    if rotation["rests"]:
                        return report
                    line = rotation["line"]
                    if (without := _shut_out_line(rotation)) not in ("", hint):
                        progress.say(hint := without, err=True)
            progress.update(line)
            time.sleep(_POLL_SECONDS)
    raise Failure(f"{line}; it continues by itself", hint, TIMED_OUT)


def _shut_out_line(rotation: Report) -> str:
    away = sorted({each["name"] for each in rotation["waitingFor"] if not each["present"]})
    if not away or rotation["step"] != "sign":
        return ""
    names = ",".join(away)
    return f"The old CA stays until {names} is back. To go on without:  orchestr8 cert rotate-ca --shut-out {names}"


def _print_concerned(report: Report) -> None:
    """Print who and what stops working with the old CA."""
    rotation = report["rotation"] or {}
    people = [each["name"] for each in report["people"] if each["mustFetch"] and each["name"] != ROOT_USER]
    lists = {
        "These people need a new kubeconfig, from `orchestr8 kubeconfig` on a master": people,
        "These pods use the API and may have read the old CA for good; restart them": rotation.get("pods"),
        "These Secrets have a new token; replace its copies": rotation.get("tokenSecrets"),
        "These hosts are shut out, and come back with `orchestr8 join --force`": rotation.get("shutOut"),
    }
    for title, names in lists.items():
        if names:
            click.echo(f"{title}:\n  {', '.join(names)}")
    click.echo(f"Every other kubeconfig of {ROOT_USER} must be made anew too; on a master:  {_OWN_KUBECONFIG}")
    if rotation.get("step") == "sign":
        click.echo(_shut_out_line(rotation) or "To drop the old CA sooner:  orchestr8 cert rotate-ca --finish")


def _use(authority: Report) -> str:
    uses = [what for what in ("clients", "servers") if authority[f"signs{what.title()}"]]
    return f"signs for {' and '.join(uses)}" if uses else "trusted"


def _renewal(host: Report) -> str:
    return "renews itself" if "issuer" in host else "does not say" if host["present"] else "away"


def _about(person: Report) -> str:
    return "needs a new kubeconfig" if person["mustFetch"] else "" if person["issuer"] else "known from a binding"


def _ends(certificate: Report) -> str:
    if (at := certificate.get("notAfter")) is None:
        return ""
    return f"{time.strftime('%Y-%m-%d', time.gmtime(at))} ({int((at - time.time()) // _DAY_SECONDS)}d)"


def _utc(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))
