"""The `volume protect`, `volume unprotect` and `volume recover` commands."""

from __future__ import annotations

import datetime as dt
from shlex import quote
from typing import Any

import click

from orchestr8.api.well_known import AUTO_GROW
from orchestr8.cli.data.volumes.backups import note_left_out
from orchestr8.cli.data.volumes.common import CLAIM_ARGUMENT, claim_path, note_new_class
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume protect data-db-0               # Add a second copy, and wait until it is complete
  orchestr8 volume protect photos --yes --no-wait  # Let the copy be built in the background
"""
)
@CLAIM_ARGUMENT
@click.option("--no-wait", is_flag=True, help="Do not wait until the second copy is complete.")
@yes_option
@with_cluster
def protect(cluster: Cluster, claim: str, no_wait: bool, yes: bool) -> None:
    """Replicate a claim's data to a second node.

    The claim's pods restart once, and run while the second copy is built. Once the volume is Protected, it survives the
    loss of either node. Both nodes need DRBD 8.4, and failover needs three masters. The command warns if the loss
    of one host would still leave a pod down.
    """
    plan = _request(cluster, claim, "protect", {"dryRun": True})
    warnings = plan["warnings"]
    printing.print_warnings(f"{claim}: {each}" for each in warnings)
    if plan["state"] == "Protected":
        echo(f"{claim} is already protected, with copies on {plan['node']} and {plan['secondary']}")
        return
    if not plan["state"]:
        sentences = [f"This keeps a second copy of {claim} on {plan['secondary']}.", *_describe_restarts(plan)]
        if plan["converts"]:
            sentences.append(
                "The volume is first converted to the class replicated, and no pod can use it while its data is "
                "copied. It then grows by itself to keep at least 512 MiB free, unless the claim has the annotation "
                f"{AUTO_GROW}=false."
            )
        _confirm(sentences, yes)
        note_left_out(_request(cluster, claim, "protect", {"wait": False}))
        if plan["converts"]:
            note_new_class("replicated")
    if no_wait:
        echo(f"{claim} is replicated, but not protected until its second copy is complete: see `orchestr8 volume list`")
        return
    echo("waiting for the second copy; it is still built if you press Ctrl-C", err=True)
    done = _request(cluster, claim, "protect", {})
    printing.print_warnings(f"{claim}: {each}" for each in done["warnings"] if each not in warnings)
    echo(f"protected {claim}, with copies on {done['node']} and {done['secondary']}")


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume unprotect data-db-0
"""
)
@CLAIM_ARGUMENT
@yes_option
@with_cluster
def unprotect(cluster: Cluster, claim: str, yes: bool) -> None:
    """Stop replicating a claim's data.

    The claim's pods restart once. The data stays on the node that mounts it, and the second copy goes to the trash.
    """
    plan = _request(cluster, claim, "unprotect", {"dryRun": True})
    if not plan["wasReplicated"]:
        echo(f"{claim} is not replicated; its only copy is on {plan['node']}")
        return
    sentences = [f"This leaves {plan['node']} with the only copy of {claim}."]
    if plan["secondary"]:
        sentences.append(f"The copy on {plan['secondary']} goes to the trash.")
    if plan["storageClass"]:
        sentences.append(f"The claim's class changes to {plan['storageClass']}.")
    _confirm([*sentences, *_describe_restarts(plan)], yes)
    done = _request(cluster, claim, "unprotect", {})
    echo(f"unprotected {claim}; its only copy is on {done['node']}")
    if plan["storageClass"]:
        note_new_class(plan["storageClass"])


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume recover data-db-0                # Explain the options, and change nothing
  orchestr8 volume recover data-db-0 --accept-loss  # Continue from the surviving copy
"""
)
@CLAIM_ARGUMENT
@click.option(
    "--accept-loss", is_flag=True, help="Continue from the chosen copy, and give up any writes that it lacks."
)
@click.option("--from", "node", default="", metavar="NODE", help="Node whose copy to keep; default: the surviving one.")
@yes_option
@with_cluster
def recover(cluster: Cluster, claim: str, accept_loss: bool, node: str, yes: bool) -> None:
    """Continue a replicated volume from an outdated copy.

    Use this for a volume in the state Waiting, when the node with the newest data will not return. If it does return,
    it moves its copy to the trash. If that node only had a disk error, name it with --from to keep its data.
    """
    plan = _request(cluster, claim, "recover", {"node": node})
    loss, others = describe_loss(plan), " and ".join(plan["otherNodes"])
    failed = plan.get("failedNode")
    target = f"{quote(claim)} -n {cluster.namespace}"
    if failed and failed != plan["node"]:
        loss += f" The disk of {failed} had an error, but may still have these writes."
    if not accept_loss:
        echo(f"{loss} You can:")
        if failed and failed != plan["node"]:
            echo(f"- Check that disk, and keep its data: `orchestr8 volume recover {target} --from {quote(failed)}`")
        elif others and not failed:
            echo(f"- Bring {others} back. The volume then continues by itself, and nothing is lost.")
        echo(f"- Use this copy: `orchestr8 volume recover {target} --accept-loss --from {quote(plan['node'])}`")
        echo(f"- Restore a backup: `orchestr8 volume restore {target} --from latest`")
        purpose = "continue from this copy as it is" if failed == plan["node"] else "give up the missing writes"
        raise Failure(f"{claim} was not recovered", f"to {purpose}, add --accept-loss")
    sentences = [loss]
    if others and failed:
        sentences.append(f"The copy on {others} goes to the trash.")
    elif others:
        sentences.append(
            f"Make sure that no pod still uses the volume on {others}: a lost host must really be off, or it may keep "
            "acknowledging writes that are then lost. Its copy goes to the trash when it returns."
        )
    _confirm([*sentences, *_describe_restarts(plan)], yes)
    _request(cluster, claim, "recover", {"node": plan["node"], "acceptLoss": True})
    echo(f"recovered {claim} from the copy on {plan['node']}; `orchestr8 volume list` shows when it is protected again")


def describe_loss(plan: dict[str, Any]) -> str:
    """Return a sentence about the writes that the copy in a recovery plan lacks."""
    subject = f"The copy on {plan['node']}"
    if plan.get("failedNode") == plan["node"]:
        return (
            f"{subject} is the newest, but its disk had an error. If the disk works again and has kept its data, "
            "nothing is lost. orchestr8 cannot verify that, so check the disk first."
        )
    if plan["staleSince"]:
        since = dt.datetime.fromisoformat(plan["staleSince"]).astimezone(dt.UTC)
        return f"{subject} lacks the writes since {since:%F %T} UTC ({printing.age_of(plan['staleSince'])} ago)."
    if plan["isVerification"]:
        return f"{subject} may not be the newest, because the cluster was restored and not every copy has reported."
    return f"{subject} may lack recent writes."


def _request(cluster: Cluster, claim: str, verb: str, body: dict[str, Any]) -> Any:
    return run_with_progress(cluster, claim_path(cluster, claim, verb), body, "copied")


def _describe_restarts(plan: dict[str, Any]) -> list[str]:
    return [f"These pods are restarted: {', '.join(plan['pods'])}."] if plan["pods"] else []


def _confirm(sentences: list[str], yes: bool) -> None:
    """Ask whether to continue. With ``yes``, only show the consequences."""
    if yes:
        echo(" ".join(sentences), err=True)
    else:
        confirm(" ".join([*sentences, "Continue?"]))
