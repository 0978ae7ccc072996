"""The `node` command, which removes and fences nodes, and changes their roles.

StatefulSet pods are not replaced while their node is merely unreachable, because it may still be running them. Fencing
declares that it is not, by setting the ``node.kubernetes.io/out-of-service`` taint. `kubectl taint` can do the same
(Kubernetes, "Non-graceful node shutdown").
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from shlex import quote
from typing import Any

import click

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.storage.unprotected_data import unprotected_in
from orchestr8.api.well_known import HOSTNAME_LABEL, OUT_OF_SERVICE_TAINT
from orchestr8.cli.access.certificates.command import revoke_name
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.hosts.nodes.drains import drain_for_removal
from orchestr8.cli.hosts.nodes.restore import restore
from orchestr8.cli.hosts.nodes.volume_copies import list_replicated_volumes
from orchestr8.cli.objects.change.data_loss import announce_node_data, hostname_of
from orchestr8.cli.options.arguments import ignored_yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound, OutcomeUnknown
from orchestr8.util.retries import Attempts
from orchestr8.util.terminal_text import sanitized

TAINT = {"key": OUT_OF_SERVICE_TAINT, "value": "nodeshutdown", "effect": "NoExecute"}
_MAX_ATTEMPTS = 10

_name = click.argument("name", metavar="NODE", shell_complete=complete_names("nodes"))
_timeout = click.option("--timeout", default="15m", show_default=True, metavar="TIME", help="How long to wait.")


@click.group(
    epilog="""\b
Examples:
  orchestr8 node add-master-role w1     # Make w1 a master as well
  orchestr8 node remove-master-role m3  # Make m3 a worker only, and delete its state and keys
  orchestr8 node remove w2              # Drain w2 and remove it from the cluster
  orchestr8 node restore w2             # Restore everything that the lost w2 held, on the other nodes
  orchestr8 node fence w2               # Declare w2 powered off, so that its pods are replaced
  orchestr8 node unfence w2             # Put w2 back in service
"""
)
def node() -> None:
    """Remove, restore or fence a node, or change its roles."""


node.add_command(restore)


@node.command(epilog="\b\nExample:\n  orchestr8 node add-master-role w1\n")
@_name
@_timeout
@with_cluster
def add_master_role(cluster: Cluster, name: str, timeout: str) -> None:
    """Make a worker's host a master as well.

    Its pods keep running.
    """
    from orchestr8.cli.hosts.setup import token

    seconds = duration_seconds(timeout)
    document, masters = cluster.get(ResourceRef(cluster.find("nodes"), name)), node_control.list_masters(cluster)
    master = node_control.master_on(document, masters)
    if master is not None and master["connected"]:
        name = master["name"]
    else:
        join_token, _ = token.create_token(cluster, "master", uses=1, ttl=None, name=name)
        address = token.rpc_address(cluster)
        try:
            node_control.request_host_action(cluster, name, "start-master", address=address, token=join_token.text())
        except Conflict as error:
            hint = "to do it manually, run the output of this command on the host: orchestr8 token create --role master"
            raise Failure(f"cannot make node {name} a master: {error.message}", hint, 4) from error
    hint = f"on its host: journalctl -u orchestr8-master; if it is a learner: orchestr8 master grant-vote {quote(name)}"
    node_control.wait_while(lambda: node_control.master_wait_reason(cluster, name, must_vote=True), seconds, hint)
    echo(f"master {name} is a voter")
    print_reported_problems(cluster.api.get(MASTERS_PATH))


@node.command(epilog="\b\nExample:\n  orchestr8 node remove-master-role m3\n")
@_name
@with_cluster
def remove_master_role(cluster: Cluster, name: str) -> None:
    """Make a master's host a worker only.

    Its pods keep running. Its copy of the cluster state and the cluster's keys are deleted.
    """
    masters = node_control.list_masters(cluster)
    document = _find_node(cluster, name, masters)
    if document is None:
        raise Conflict(
            f"master {name} has no worker: first run the output of `orchestr8 token create` on its host, or remove "
            f"it: orchestr8 node remove {quote(name)}"
        )
    if not document_is_ready(document):
        raise Conflict(f"node {name} is not Ready; to remove only its master: orchestr8 master remove {quote(name)}")
    master = node_control.master_on(document, masters)
    if master is None:
        echo(f"node {name} is not a master")
        return
    _remove_master(cluster, master, document)


@node.command(
    epilog="""\b
Examples:
  orchestr8 node remove w2          # Remove a worker, a master, or a host that is both
  orchestr8 node remove w2 --force  # Remove it even if unmanaged pods or volume data would be lost
"""
)
@_name
@click.option("--force", is_flag=True, help="Abandon unmanaged pods, and the data in volumes and host paths.")
@_timeout
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, name: str, force: bool, timeout: str) -> None:
    """Drain a node and remove its host from the cluster.

    Volume data, including the node's trash, stays on the host's disk.
    """
    seconds, masters = duration_seconds(timeout), node_control.list_masters(cluster)
    document = _find_node(cluster, name, masters)
    master = node_control.master_on(document or {"metadata": {"name": name}}, masters)
    if master is not None and all(each is master or each["role"] == "learner" for each in masters):
        raise Conflict(
            f"{name} is the only master; to destroy the cluster, run on its host: orchestr8 uninstall --purge --pods"
        )
    if document is not None:
        _drain(cluster, document, force, seconds)
    if master is not None:
        _remove_master(cluster, master, document if document is not None and document_is_ready(document) else None)
    if document is not None:
        _remove_worker(cluster, document, seconds)
    echo("to clean up its host, run there: orchestr8 uninstall --purge --pods", err=True)


def _find_node(cluster: Cluster, name: str, masters: list[node_control.Document]) -> node_control.Document | None:
    """Return the node with this name or on this master's host, or None if it is only a master. Raises NotFound."""
    nodes = list(cluster.list(cluster.find("nodes"), None))
    named = next((each for each in nodes if each["metadata"]["name"] == name), None)
    master = next((each for each in masters if each["name"] == name), None)
    if named is None and master is None:
        raise NotFound(f'nodes "{name}" not found')
    return named or next((each for each in nodes if node_control.master_on(each, masters) is master), None)


def _drain(cluster: Cluster, document: node_control.Document, force: bool, timeout_seconds: float) -> None:
    """Drain a ready node. Raises Failure or Conflict before any change if pods or data would be lost."""
    item = ResourceRef(cluster.find("nodes"), document["metadata"]["name"])
    announce_node_data(
        cluster, hostname_of(document), f"stays on {item.name}, out of the cluster's reach once it is removed"
    )
    _check_host_data(cluster, document, force)
    copies = [each for each in list_replicated_volumes(cluster) if item.name in each.record.nodes]
    surviving = {each.label for each in copies if each.survives_without(item.name)}
    if not force and (claims := [each for each in _claims_on(cluster, document) if each not in surviving]):
        hint = "move them first (orchestr8 volume move --help), or abandon them with --force"
        if set(claims) <= {each.label for each in copies}:
            hint = "wait until they are Protected (orchestr8 volume list), or abandon them with --force"
        if not document_is_ready(document):
            hint = f"bring the node back, run `orchestr8 node restore {quote(item.name)}`, or abandon them with --force"
        raise Failure(f"node {item.name} stores the data of these volume claims: {', '.join(claims)}", hint, 4)
    if not document_is_ready(document):
        is_fenced = any(each["key"] == TAINT["key"] for each in document["spec"].get("taints") or ())
        if not (force or is_fenced):
            raise Conflict(
                f"node {item.name} is not Ready and may still be running pods: power it off, then add --force"
            )
        return
    drain_for_removal(cluster, item.name, timeout_seconds, force=force)


def _check_host_data(cluster: Cluster, document: node_control.Document, force: bool) -> None:
    """Name the data in the node's own paths. Raises Failure if its pods would be left without it."""
    names = {document["metadata"]["name"], hostname_of(document)}
    found = [each for each in unprotected_in(cluster.api.get("/orchestr8/v1/status")) if names & {*each.nodes}]
    for each in found:
        echo(sanitized(f"note: {each.describe_in_cluster()} stays on the host, and has NO backup"), err=True)
    if not force and (needed := [each.name for each in found if not each.is_per_node]):
        raise Failure(
            sanitized(f"node {document['metadata']['name']} stores the only copy of {', '.join(needed)}"),
            "copy the files into a claim first, or abandon them with --force",
            4,
        )


def _claims_on(cluster: Cluster, document: node_control.Document) -> Iterator[str]:
    """Yield the claims whose volumes are pinned to this node."""
    own = [hostname_of(document)]
    for volume in cluster.list(cluster.find("persistentvolumes"), None):
        spec = volume["spec"]
        terms = spec.get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms") or ()
        rules = (rule for term in terms for rule in term.get("matchExpressions") or ())
        is_here = any(
            (rule["key"], rule["operator"], rule.get("values")) == (HOSTNAME_LABEL, "In", own) for rule in rules
        )
        if is_here and volume.get("status", {}).get("phase") == "Bound":
            yield f"{spec['claimRef']['namespace']}/{spec['claimRef']['name']}"


def _remove_master(cluster: Cluster, master: node_control.Document, ready_node: node_control.Document | None) -> None:
    """Remove a master from the membership, and instruct the worker on its host to stop it."""
    name = master["name"]
    response = node_control.remove_master(cluster, name)
    echo(f"master {name} removed")
    print_reported_problems(response)
    cluster.use_masters(response["masters"])
    if ready_node is None:
        return

    def pending() -> str:
        # retried, because the worker may be reconnecting to another master
        node_control.request_host_action(cluster, ready_node["metadata"]["name"], "stop-master")
        return ""

    manual_steps = "on its host: systemctl disable --now orchestr8-master; rm -r /var/lib/orchestr8/master"
    try:
        node_control.wait_while(pending, node_control.RECONNECT_SECONDS, manual_steps)
    except Conflict as error:
        printing.print_warnings([f"its host still has the cluster's keys ({error.message}); {manual_steps}"])


def _remove_worker(cluster: Cluster, document: node_control.Document, timeout_seconds: float) -> None:
    """Stop the worker, revoke its certificate and delete its Node.

    A running worker with a valid certificate would register again.
    """
    item = ResourceRef(cluster.find("nodes"), document["metadata"]["name"])
    manual_steps = "on its host: orchestr8 worker stop --shutdown"
    still_running = ""

    def pending() -> str:
        return "the worker is stopping" if document_is_ready(cluster.get(item)) else ""

    if document_is_ready(document):
        try:
            with contextlib.suppress(OutcomeUnknown):  # the worker may stop before it responds
                node_control.request_host_action(cluster, item.name, "stop-worker")
        except Conflict as error:
            still_running = f"the worker on {item.name} is still running ({error.message})"
        else:
            node_control.wait_while(pending, timeout_seconds, manual_steps)
    try:
        revoke_name(cluster, f"system:node:{item.name}")
    except Conflict as error:
        if still_running:
            raise Failure(
                still_running, f"{manual_steps}; then: orchestr8 node remove {quote(item.name)} --force", 4
            ) from error
        printing.print_warnings([f"its certificate remains valid: {error.message}"])
    printing.print_warnings([f"{still_running}; {manual_steps}"] if still_running else [])
    cluster.api.request("DELETE", cluster.path(item))
    echo(f"node {item.name} removed")


@node.command(
    epilog="""\b
Example:
  orchestr8 node fence w2  # Only after making sure that w2 is powered off
"""
)
@_name
@with_cluster
def fence(cluster: Cluster, name: str) -> None:
    """Declare a node dead so that all its pods are replaced.

    This includes StatefulSet pods, so first make sure that the host is powered off. Pods whose volumes are all
    replicated and Protected fail over without this command.
    """
    item = ResourceRef(cluster.find("nodes"), name)
    document = cluster.get(item)
    if document_is_ready(document):
        raise BadRequest(
            f"node {name} is Ready: power it off first, or move its pods with: orchestr8 drain {quote(name)}"
        )
    _replace_taint(cluster, item, [TAINT])
    echo(f"node {name} fenced: its pods are being replaced; when it is back: orchestr8 node unfence {quote(name)}")
    with contextlib.suppress(Forbidden):  # fencing requires no permission for volumes
        printing.print_warnings(
            f"the pods of {each.label} keep waiting, because {name} has its only current copy: see orchestr8 status"
            for each in list_replicated_volumes(cluster)
            if each.record.current == (name,)
        )


@node.command()
@_name
@with_cluster
def unfence(cluster: Cluster, name: str) -> None:
    """Allow pods on a fenced node again."""
    _replace_taint(cluster, ResourceRef(cluster.find("nodes"), name), [])
    echo(f"node {name} unfenced")


def _replace_taint(cluster: Cluster, item: ResourceRef, taints: list[dict[str, str]]) -> None:
    """Replace the node's out-of-service taint with ``taints``, retrying on conflicts."""
    attempts = Attempts(_MAX_ATTEMPTS)
    while True:
        document = cluster.get(item)
        others = [taint for taint in document["spec"].get("taints") or () if taint["key"] != TAINT["key"]]
        change: dict[str, Any] = {
            "metadata": {"resourceVersion": document["metadata"]["resourceVersion"]},
            "spec": {"taints": [*others, *taints]},
        }
        with attempts:
            cluster.api.request("PATCH", cluster.path(item), change, content_type=MERGE)
            return
