"""Remove a node, change whether its host is a master, or declare it dead, for `orchestr8 node`.

Pods of a StatefulSet are not replaced while their node is only silent: cut off from the masters, it may still run them.
Fencing says that it does not. It sets the taint ``node.kubernetes.io/out-of-service``, as `kubectl taint` may do as
well (Kubernetes, "Non-graceful node shutdown").
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.api.status import document_is_ready
from orchestr8.api.well_known import HOSTNAME_LABEL, OUT_OF_SERVICE_TAINT
from orchestr8.cli import hosts, output
from orchestr8.cli.cluster import Cluster, ResourceRef, duration_seconds, with_cluster
from orchestr8.cli.evictions import empty_for_good
from orchestr8.cli.failures import Failure
from orchestr8.cli.http import MERGE
from orchestr8.cli.verbs.cert import revoke_name
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.errors import BadRequest, Conflict, NotFound, OutcomeUnknown

TAINT = {"key": OUT_OF_SERVICE_TAINT, "value": "nodeshutdown", "effect": "NoExecute"}
_TRIES = 10

_name = click.argument("name", metavar="NODE", shell_complete=complete_names("nodes"))
_timeout = click.option("--timeout", default="15m", show_default=True, metavar="TIME", help="How long to wait.")


@click.group(
    epilog="""\b
Examples:
  orchestr8 node promote w1     its host becomes a master as well
  orchestr8 node demote m3      its host stays a worker
  orchestr8 node remove w2      its pods move away, and it leaves the cluster
  orchestr8 node fence w2       the host is off for sure: its pods may run elsewhere
  orchestr8 node unfence w2     it is back
"""
)
def node() -> None:
    """Remove a node, make its host a master or none, or declare it off."""


@node.command(epilog="\b\nExample:\n  orchestr8 node promote w1\n")
@_name
@_timeout
@with_cluster
def promote(cluster: Cluster, name: str, timeout: str) -> None:
    """Make a worker's host a master as well. Its pods run on."""
    from orchestr8.cli.verbs import token

    seconds = duration_seconds(timeout)
    document, masters = cluster.get(ResourceRef(cluster.find("nodes"), name)), hosts.list_masters(cluster)
    master = hosts.master_on(document, masters)
    if master is not None and master["connected"]:
        name = master["name"]
    else:
        join_token, _ = token.create_token(cluster, "master", uses=1, ttl=None, name=name)
        address = token.rpc_address(cluster)
        try:
            hosts.ask_host(cluster, name, "start-master", address=address, token=join_token.text())
        except Conflict as error:
            hint = "to do it by hand, type on its host what this prints: orchestr8 token create --role master"
            raise Failure(f"node {name} has not become a master: {error.message}", hint, 4) from error
    hint = f"on its host: journalctl -u orchestr8-master; a learner votes after: orchestr8 master promote {name}"
    hosts.wait_while(lambda: hosts.awaited_of_master(cluster, name, must_vote=True), seconds, hint)
    click.echo(f"master {name} votes")
    output.print_warnings(cluster.api.get(hosts.MASTERS_PATH).get("warnings") or ())


@node.command(epilog="\b\nExample:\n  orchestr8 node demote m3\n")
@_name
@with_cluster
def demote(cluster: Cluster, name: str) -> None:
    """Make a master's host a worker only. Its pods run on; its copy of the state and the keys are deleted."""
    masters = hosts.list_masters(cluster)
    document = _node_of_host(cluster, name, masters)
    if document is None:
        raise Conflict(
            f"master {name} runs no worker, so nothing would be left of it: first type on its host what"
            f" `orchestr8 token create` prints, or: orchestr8 node remove {name}"
        )
    if not document_is_ready(document):
        raise Conflict(f"node {name} is not Ready; to remove only its master: orchestr8 master remove {name}")
    master = hosts.master_on(document, masters)
    if master is None:
        click.echo(f"node {name} is no master")
        return
    _remove_master(cluster, master, document)


@node.command(
    epilog="""\b
Examples:
  orchestr8 node remove w2              a worker, a master, or a host that is both
  orchestr8 node remove w2 --force      also with pods that nothing makes again, and with data of claims
"""
)
@_name
@click.option("--force", is_flag=True, help="Give up its bare pods and emptyDir volumes, and the claims that it holds.")
@_timeout
@with_cluster
def remove(cluster: Cluster, name: str, force: bool, timeout: str) -> None:
    """Drain a node and take its host out of the cluster. Data of claims stays on its disk."""
    seconds, masters = duration_seconds(timeout), hosts.list_masters(cluster)
    document = _node_of_host(cluster, name, masters)
    master = hosts.master_on(document or {"metadata": {"name": name}}, masters)
    if master is not None and all(each is master or each["role"] == "learner" for each in masters):
        raise Conflict(f"{name} is the only master; to end the cluster, type there: orchestr8 uninstall --purge --pods")
    if document is not None:
        _empty(cluster, document, force, seconds)
    if master is not None:
        _remove_master(cluster, master, document if document is not None and document_is_ready(document) else None)
    if document is not None:
        _remove_worker(cluster, document, seconds)
    click.echo("to delete what is left on its host, type there: orchestr8 uninstall --purge --pods", err=True)


def _node_of_host(cluster: Cluster, name: str, masters: list[hosts.Document]) -> hosts.Document | None:
    """Return the node of this name, or that on the host of this master; None for a master alone. Raises NotFound."""
    nodes = list(cluster.list(cluster.find("nodes"), None))
    named = next((each for each in nodes if each["metadata"]["name"] == name), None)
    master = next((each for each in masters if each["name"] == name), None)
    if named is None and master is None:
        raise NotFound(f'nodes "{name}" not found')
    return named or next((each for each in nodes if hosts.master_on(each, masters) is master), None)


def _empty(cluster: Cluster, document: hosts.Document, force: bool, timeout_seconds: float) -> None:
    """Drain a ready node. Raises Failure or Conflict, before anything is changed, for what would be lost."""
    item = ResourceRef(cluster.find("nodes"), document["metadata"]["name"])
    if not force and (claims := list(_claims_on(cluster, document))):
        hint = "move them first (orchestr8 volume move), or give them up with --force"
        raise Failure(f"node {item.name} holds the data of claims: {', '.join(claims)}", hint, 4)
    if not document_is_ready(document):
        is_fenced = any(each["key"] == TAINT["key"] for each in document["spec"].get("taints") or ())
        if not (force or is_fenced):
            raise Conflict(f"node {item.name} is not Ready and may still run its pods: switch it off, then add --force")
        return
    empty_for_good(cluster, item.name, timeout_seconds, force=force)


def _claims_on(cluster: Cluster, document: hosts.Document) -> Iterator[str]:
    """Yield the claims whose volumes are bound to this node alone."""
    metadata = document["metadata"]
    own = [(metadata.get("labels") or {}).get(HOSTNAME_LABEL, metadata["name"])]
    for volume in cluster.list(cluster.find("persistentvolumes"), None):
        spec = volume["spec"]
        terms = spec.get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms") or ()
        rules = (rule for term in terms for rule in term.get("matchExpressions") or ())
        is_here = any(
            (rule["key"], rule["operator"], rule.get("values")) == (HOSTNAME_LABEL, "In", own) for rule in rules
        )
        if is_here and volume.get("status", {}).get("phase") == "Bound":
            yield f"{spec['claimRef']['namespace']}/{spec['claimRef']['name']}"


def _remove_master(cluster: Cluster, master: hosts.Document, ready_node: hosts.Document | None) -> None:
    """Take a master out of the membership, and have the worker on its host stop it."""
    name = master["name"]
    answer = hosts.remove_master(cluster, name)
    click.echo(f"master {name} removed")
    output.print_warnings(answer.get("warnings") or ())
    cluster.use_masters(answer["masters"])
    if ready_node is None:
        return

    def awaited() -> str:
        hosts.ask_host(cluster, ready_node["metadata"]["name"], "stop-master")  # its worker may be changing masters
        return ""

    by_hand = "on its host: systemctl disable --now orchestr8-master; rm -r /var/lib/orchestr8/master"
    try:
        hosts.wait_while(awaited, hosts.RECONNECT_SECONDS, by_hand)
    except Conflict as error:
        output.print_warnings([f"its host still has the cluster's keys ({error.message}); {by_hand}"])


def _remove_worker(cluster: Cluster, document: hosts.Document, timeout_seconds: float) -> None:
    """Stop the worker, refuse its certificate and delete its node. One that is left with both would register again."""
    item = ResourceRef(cluster.find("nodes"), document["metadata"]["name"])
    by_hand = "on its host: orchestr8 worker stop --shutdown"
    runs_on = ""

    def awaited() -> str:
        return "its worker stops" if document_is_ready(cluster.get(item)) else ""

    if document_is_ready(document):
        try:
            with contextlib.suppress(OutcomeUnknown):  # it may have stopped before it answered
                hosts.ask_host(cluster, item.name, "stop-worker")
        except Conflict as error:
            runs_on = f"the worker of {item.name} runs on ({error.message})"
        else:
            hosts.wait_while(awaited, timeout_seconds, by_hand)
    try:
        revoke_name(cluster, f"system:node:{item.name}")
    except Conflict as error:
        if runs_on:
            raise Failure(runs_on, f"{by_hand}; then: orchestr8 node remove {item.name} --force", 4) from error
        output.print_warnings([f"its certificate stays valid: {error.message}"])
    output.print_warnings([f"{runs_on}; {by_hand}"] if runs_on else [])
    cluster.api.request("DELETE", cluster.path(item))
    click.echo(f"node {item.name} removed")


@node.command(
    epilog="""\b
Example:
  orchestr8 node fence w2       after you have made sure that the host w2 is off
"""
)
@_name
@with_cluster
def fence(cluster: Cluster, name: str) -> None:
    """Declare a node dead, so that all its pods are replaced, also those of StatefulSets.

    Make sure first that the host is off.
    """
    item = ResourceRef(cluster.find("nodes"), name)
    document = cluster.get(item)
    if document_is_ready(document):
        raise BadRequest(f"node {name} is Ready: switch it off first; to move its pods away: orchestr8 drain {name}")
    _replace_taint(cluster, item, [TAINT])
    click.echo(f"node {name} fenced: its pods are replaced elsewhere; when it is back: orchestr8 node unfence {name}")


@node.command()
@_name
@with_cluster
def unfence(cluster: Cluster, name: str) -> None:
    """Let pods run on the node again."""
    _replace_taint(cluster, ResourceRef(cluster.find("nodes"), name), [])
    click.echo(f"node {name} unfenced")


def _replace_taint(cluster: Cluster, item: ResourceRef, taints: list[dict[str, str]]) -> None:
    """Replace our taint on the node by ``taints``. Try again when somebody else changes its taints meanwhile."""
    for attempt in range(_TRIES):
        document = cluster.get(item)
        others = [taint for taint in document["spec"].get("taints") or () if taint["key"] != TAINT["key"]]
        change: dict[str, Any] = {
            "metadata": {"resourceVersion": document["metadata"]["resourceVersion"]},
            "spec": {"taints": [*others, *taints]},
        }
        try:
            cluster.api.request("PATCH", cluster.path(item), change, content_type=MERGE)
        except Conflict:
            if attempt == _TRIES - 1:
                raise
        else:
            return
