"""Find the module of each verb, and load it when the verb is typed."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any, NoReturn

import click

from orchestr8 import __version__
from orchestr8.cli.options import normalized_words, with_cluster_options
from orchestr8.terminal_text import guard_terminals

_INTERRUPTED = 130
_PIPE_CLOSED = 141  # the reader of our output has gone (`| head`)
_COMPLETE = "_ORCHESTR8_COMPLETE"  # set by a shell in which somebody has pressed Tab
_TAKEN = ("exec", "import", "set")  # Python has these names already

# section of --help -> verb -> (module in verbs/, one line for --help)
_GROUPS: dict[str, dict[str, tuple[str, str]]] = {
    "Every day": {
        "apply": ("apply", "Create or update the objects in files"),
        "get": ("get", "List objects"),
        "describe": ("describe", "Show objects with their state and events"),
        "logs": ("logs", "Print the logs of containers"),
        "exec": ("exec", "Run a command in a container"),
        "delete": ("delete", "Delete objects"),
        "why": ("status", "Say why a pod is where it is, or nowhere"),
        "status": ("status", "Show masters, nodes and everything that needs attention"),
        "doctor": ("doctor", "Check this host or all of them, and say what mends each problem"),
        "dashboard": ("dashboard", "Print a link that logs you in to the dashboard"),
    },
    "Make and change objects": {
        "create": ("create", "Create objects from files or from a few words"),
        "run": ("run", "Run one pod of an image"),
        "expose": ("expose", "Create a Service for the pods of an object"),
        "edit": ("edit", "Edit objects in an editor"),
        "set": ("set", "Change images, variables and resources of containers"),
        "scale": ("scale", "Set the number of replicas"),
        "autoscale": ("scale", "Let the load decide on the number of replicas"),
        "rollout": ("rollout", "Follow, undo, restart or pause a roll-out"),
        "rollback": ("rollback", "Return to an earlier revision, chosen from a list"),
        "label": ("label", "Set and remove labels"),
        "annotate": ("label", "Set and remove annotations"),
        "patch": ("edit", "Change some fields of objects"),
        "replace": ("create", "Replace whole objects by those in files"),
        "diff": ("diff", "Show what apply would change, or what a revision has changed"),
        "revert": ("history", "Bring back an earlier version of an object, or a deleted one"),
        "source": ("source", "Keep objects as the manifests in a git repository say"),
        "compose": ("compose", "Run a Compose or Swarm stack file, or convert it"),
        "api-resources": ("api_resources", "List the kinds that the cluster serves"),
        "api-versions": ("api_resources", "List the API versions that the cluster serves"),
        "explain": ("api_resources", "Explain a kind and its fields"),
        "wait": ("wait", "Wait until objects meet a condition"),
        "kubectl": ("kubectl", "Run kubectl, with the same kubeconfig"),
    },
    "Look closer": {
        "events": ("events", "Show recent events"),
        "history": ("history", "Show who changed or deleted objects"),
        "timeline": ("history", "Show what happened to a workload, node or namespace"),
        "audit": ("audit", "Search the audit logs of all masters"),
        "top": ("top", "Show what nodes and pods use at the moment"),
        "attach": ("exec", "Attach to a running container"),
        "port-forward": ("port_forward", "Forward local ports to a pod"),
        "cp": ("cp", "Copy files into or out of a container"),
        "debug": ("debug", "Debug a pod or node with a container of another image"),
        "auth": ("auth", "Show who you are for the cluster and what you may do"),
    },
    "A cluster and its hosts": {
        "up": ("daemons", "Run master and worker in one process: a cluster of one host"),
        "example": ("create", "Print a small application as YAML, to start with"),
        "join": ("join", "Join this host to a cluster, as a worker or another master"),
        "leave": ("leave", "Drain this host and take it out of its cluster"),
        "cluster": ("cluster", "Make, extend, upgrade and destroy a cluster over ssh"),
        "token": ("token", "Make, list and delete the tokens with which hosts join"),
        "kubeconfig": ("kubeconfig", "Write a kubeconfig for this cluster (on a master)"),
        "master": ("daemons", "Run a master; list, add, remove, promote masters"),
        "worker": ("daemons", "Run a worker, which runs pods through Podman"),
        "install": ("install", "Install this program, the packages that it needs, and its units"),
        "uninstall": ("uninstall", "Remove the systemd units, or everything on this host"),
        "version": ("status", "Show the versions of the program and of the cluster's hosts"),
        "completion": ("completion", "Print the completion script for your shell"),
    },
    "Operate it": {
        "whatif": ("whatif", "Show what a drain, a lost host, more replicas or a file would do"),
        "drain": ("drain", "Move all pods off a node; reboot it"),
        "cordon": ("drain", "Mark a node as unschedulable"),
        "uncordon": ("drain", "Mark a node as schedulable"),
        "taint": ("taint", "Keep pods off a node unless they tolerate its taint"),
        "certificate": ("auth", "Approve or deny certificate signing requests"),
        "node": ("node", "Remove a node, make it a master or none, declare it off"),
        "upgrade": ("upgrade", "Upgrade every host of the cluster, or go back"),
        "backup": ("backup", "Make, list, check, fetch and restore backups"),
        "export": ("export", "Write the whole cluster into one file of manifests"),
        "import": ("import_file", "Apply an exported cluster, here or in Kubernetes"),
        "volume": ("volume", "List, back up, restore and move the data of claims"),
        "image": ("image", "Load images from files onto every node; list and remove them"),
        "notify": ("notify", "Have problems told by webhook or mail"),
        "monitoring": ("monitoring", "Print alert rules for Prometheus, or a dashboard for Grafana"),
        "network": ("network", "Show the network between nodes, and rotate its keys"),
        "cert": ("cert", "Show certificates, rotate the CA, withdraw a person's access"),
        "secrets": ("secrets", "Rotate the keys that encrypt the state on disk"),
    },
}
VERBS = {verb: row for rows in _GROUPS.values() for verb, row in rows.items()}
_KUBECTLS = {
    *("alpha", "cluster-info", "config", "kuberc", "kustomize", "plugin", "proxy"),
    *("auth reconcile", "set selector", "set subject"),
    *("apply edit-last-applied", "apply set-last-applied", "apply view-last-applied"),
}


class Verbs(click.Group):
    """Load only the verb that was typed."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if (verb := " ".join(args[:2])) in _KUBECTLS and not ctx.resilient_parsing:
            raise click.UsageError(_missing(verb), ctx)
        return super().parse_args(ctx, list(normalized_words(self, args)))

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        module = importlib.import_module(f"orchestr8.cli.verbs.{VERBS[cmd_name][0]}")
        name = cmd_name.replace("-", "_")
        command: click.Command = getattr(module, f"{name}_" if name in _TAKEN else name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the verbs from the table, so that --help loads none of them."""
        widest = max(map(len, VERBS))
        for title, rows in _GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(verb.ljust(widest), text) for verb, (_, text) in rows.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[Any]:
        """Offer the verbs from the table, so that a Tab loads none of them."""
        from click.shell_completion import CompletionItem

        verbs = [CompletionItem(verb, help=text) for verb, (_, text) in VERBS.items() if verb.startswith(incomplete)]
        return [*verbs, *click.Command.shell_complete(self, ctx, incomplete)]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.UsageError as error:
            raise click.UsageError(_missing(args[0]), ctx) from error


def _missing(verb: str) -> str:
    import difflib

    if verb in _KUBECTLS:
        return f"kubectl has {verb!r}: type `orchestr8 kubectl {verb}`"
    similar = difflib.get_close_matches(verb, VERBS, n=1)
    return f"there is no verb {verb!r}: " + (f"did you mean {similar[0]!r}?" if similar else "see `orchestr8 --help`")


@click.group(
    cls=Verbs,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog="""\b
First steps on one host:
  orchestr8 master init --worker                   as root: a cluster that survives a reboot
  orchestr8 example > web.yaml                     three web servers, on any host, without a registry
  orchestr8 apply -f web.yaml --wait
  orchestr8 get pods -o wide
  orchestr8 why POD                                why is it not running?

`orchestr8 VERB --help` shows examples. `orchestr8 kubectl ...` runs kubectl, with the same kubeconfig.""",
)
@click.version_option(__version__, prog_name="orchestr8")
@with_cluster_options(hidden=True)
def main(**_: Any) -> None:
    """orchestr8 turns Linux hosts into a cluster that runs pods through Podman."""


def run() -> NoReturn:
    """Run the command line and end the process with the exit codes of docs/reference/command-line.md.

    The process ends at once, because taking the interpreter apart is a sixth of the time of `orchestr8 get`.
    """
    code = _code()
    sys.stderr.flush()
    os._exit(code)


def _answer_shell() -> int:
    from orchestr8.cli import shells

    return shells.answer(main)


def _code() -> int:
    guard_terminals()
    stdout = sys.stdout
    try:
        try:
            code = (
                _answer_shell() if _COMPLETE in os.environ else main.main(prog_name="orchestr8", standalone_mode=False)
            )
        except SystemExit as ended:
            if sys.stdout is not stdout:  # click exits by itself when the pipe is closed
                return _PIPE_CLOSED
            code = ended.code
        sys.stdout.flush()
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except click.Abort:
        return _INTERRUPTED
    except BrokenPipeError:
        return _PIPE_CLOSED
    return code if isinstance(code, int) else 0
