"""The entry point of the command line. Each command's module is imported only when the command is used."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any, NoReturn

import click

from orchestr8 import __version__
from orchestr8.cli.display.help_text import ExampleFormatter
from orchestr8.cli.options import normalize_arguments, refuse_repeated_options, with_cluster_options
from orchestr8.util.terminal_text import guard_terminals

click.Context.formatter_class = ExampleFormatter  # every command creates its own context

_INTERRUPTED = 130
_PIPE_CLOSED = 141  # the reader of our output has exited (`| head`)
_COMPLETE = "_ORCHESTR8_COMPLETE"  # set by the shell when the user presses Tab
_RESERVED_NAMES = ("exec", "import", "set")  # Python keywords and builtins, whose functions have a trailing underscore

# --help section -> command -> (module in verbs/, summary)
_GROUPS: dict[str, dict[str, tuple[str, str]]] = {
    "Everyday commands": {
        "deploy": ("verbs.deploy", "Build a directory and serve it over HTTPS"),
        "get": ("verbs.get", "List applications (`get apps`) or other objects"),
        "logs": ("verbs.logs", "Print container logs"),
        "why": ("verbs.why", "Explain why an application is not working"),
        "rollback": ("verbs.rollback", "Return to an earlier release or time"),
        "status": ("verbs.status", "Show the cluster's masters, nodes and problems"),
        "describe": ("verbs.describe", "Show the details and events of objects"),
        "exec": ("verbs.exec", "Run a command in a container"),
        "delete": ("verbs.delete", "Delete objects by name, label or file"),
        "dashboard": ("verbs.dashboard", "Print a login link for the web dashboard"),
    },
    "Deploy applications": {
        "apply": ("verbs.apply", "Create or update objects from manifest files"),
        "database": ("verbs.database", "Run PostgreSQL, MariaDB or Valkey with backups"),
        "run": ("verbs.run", "Run an image in a single pod"),
        "expose": ("verbs.expose", "Create a Service for a workload or pod"),
        "scale": ("verbs.scale", "Set the number of replicas"),
        "autoscale": ("verbs.scale", "Scale a workload automatically"),
        "rollout": ("verbs.rollout", "Manage rollouts; follow or cancel operations"),
        "compose": ("verbs.compose", "Run or convert a Compose or Swarm stack file"),
        "source": ("verbs.source", "Sync objects from a Git repository"),
        "image": ("verbs.image", "Load, list and remove images without a registry"),
    },
    "Create and edit objects": {
        "create": ("verbs.create", "Create objects from files or arguments"),
        "edit": ("verbs.edit", "Edit objects in an editor"),
        "set": ("verbs.set", "Set a workload's image, environment or resources"),
        "patch": ("verbs.edit", "Update fields of objects with a patch"),
        "replace": ("verbs.create", "Replace objects with the contents of files"),
        "label": ("verbs.label", "Add, change or remove labels"),
        "annotate": ("verbs.label", "Add, change or remove annotations"),
        "diff": ("verbs.diff", "Show what apply would change, or what changed"),
        "revert": ("verbs.history", "Restore any object from its history, even if deleted"),
        "wait": ("verbs.wait", "Wait until objects meet a condition"),
    },
    "Troubleshoot": {
        "doctor": ("verbs.doctor", "Check hosts for problems and suggest fixes"),
        "events": ("verbs.events", "List recent events"),
        "top": ("verbs.top", "Show the CPU and memory usage of nodes or pods"),
        "history": ("verbs.history", "Show who changed or deleted objects"),
        "timeline": ("verbs.history", "Show what happened to a workload, node or namespace"),
        "debug": ("verbs.debug", "Debug a pod or node with a temporary container"),
        "attach": ("verbs.exec", "Attach to a running container"),
        "port-forward": ("verbs.port_forward", "Forward local ports to a pod"),
        "cp": ("verbs.cp", "Copy files to or from a container"),
    },
    "Set up a cluster": {
        "up": ("verbs.daemons", "Run a single-host cluster in the foreground"),
        "master": ("verbs.daemons", "Set up, run and manage masters"),
        "worker": ("verbs.daemons", "Run or stop this host's worker"),
        "join": ("verbs.join", "Join this host to a cluster as a worker or master"),
        "leave": ("verbs.leave", "Drain this host and remove it from its cluster"),
        "token": ("verbs.token", "Create, list and delete join tokens"),
        "cluster": ("verbs.cluster", "Create, extend, upgrade or destroy a cluster over SSH"),
        "install": ("verbs.install", "Install orchestr8, its dependencies and systemd units"),
        "uninstall": ("verbs.uninstall", "Remove the systemd units, or all of orchestr8"),
    },
    "Manage nodes": {
        "drain": ("verbs.drain", "Evict all pods from a node, and optionally reboot it"),
        "cordon": ("verbs.drain", "Mark a node as unschedulable"),
        "uncordon": ("verbs.drain", "Mark a node as schedulable"),
        "taint": ("verbs.taint", "Add or remove node taints"),
        "node": ("verbs.node", "Remove or fence a node, or change its roles"),
    },
    "Operate the cluster": {
        "upgrade": ("verbs.upgrade", "Upgrade or roll back every host in the cluster"),
        "backup": ("verbs.backup", "Create, list, verify, download and restore backups"),
        "volume": ("verbs.volume", "List, back up, restore and move persistent volumes"),
        "clone": ("verbs.clone", "Copy a namespace with its data, for testing"),
        "export": ("verbs.export", "Export all user-created objects to one manifest file"),
        "import": ("verbs.import_file", "Import the objects of an exported cluster"),
        "whatif": ("verbs.whatif", "Simulate a drain, host failure, scale-up or apply"),
        "network": ("verbs.network", "Inspect the network, rotate keys and open ports"),
        "notify": ("verbs.notify", "Send alerts by webhook or email"),
        "monitoring": ("verbs.monitoring", "Print Prometheus alert rules or a Grafana dashboard"),
    },
    "Security and access": {
        "login": ("verbs.login", "Log in to a cluster with single sign-on"),
        "logout": ("verbs.login", "Delete the tokens that `login` saved"),
        "kubeconfig": ("verbs.kubeconfig", "Create a kubeconfig for a user (run on a master)"),
        "auth": ("verbs.auth", "Check permissions and configure single sign-on"),
        "certificate": ("verbs.cert", "Approve requests, rotate the CA and revoke access"),
        "secrets": ("verbs.secrets", "Rotate the keys that encrypt cluster state on disk"),
        "audit": ("verbs.audit", "Search the audit logs of all masters"),
    },
    "Other commands": {
        "example": ("verbs.create", "Print the manifest of an example application"),
        "explain": ("verbs.api_resources", "Show the documentation of a resource and its fields"),
        "api-resources": ("verbs.api_resources", "List the API resources that the cluster supports"),
        "api-versions": ("verbs.api_resources", "List the API versions that the cluster supports"),
        "kubectl": ("verbs.kubectl", "Run kubectl with the same kubeconfig"),
        "completion": ("shell.command", "Print the completion script for your shell"),
        "version": ("verbs.status", "Show the client and cluster versions"),
    },
}
# alias -> (module in verbs/, the command that it stands for). Aliases are not offered by completion.
ALIASES = {
    "cert": ("verbs.cert", "certificate"),
}
_COMMANDS = {name: row for rows in _GROUPS.values() for name, row in rows.items()}
VERBS = _COMMANDS | ALIASES
_KUBECTL_ONLY = {
    *("alpha", "cluster-info", "config", "kuberc", "kustomize", "plugin", "proxy"),
    *("auth reconcile", "set selector", "set subject"),
    *("apply edit-last-applied", "apply set-last-applied", "apply view-last-applied"),
}


class LazyGroup(click.Group):
    """The root group, which imports only the requested command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if (verb := " ".join(args[:2])) in _KUBECTL_ONLY and not ctx.resilient_parsing:
            raise click.UsageError(_unknown_command_message(verb), ctx)
        args = list(normalize_arguments(self, args))
        if not ctx.resilient_parsing:
            refuse_repeated_options(self, args)
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        module = importlib.import_module(f"orchestr8.cli.{VERBS[cmd_name][0]}")
        name = cmd_name.replace("-", "_")
        command: click.Command = getattr(module, f"{name}_" if name in _RESERVED_NAMES else name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands from the table, so that --help imports none of them."""
        widest = max(map(len, VERBS))
        for title, rows in _GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(verb.ljust(widest), text) for verb, (_, text) in rows.items()])
        with formatter.section("Aliases"):
            formatter.write_dl([(name.ljust(widest), f"Same as `{target}`") for name, (_, target) in ALIASES.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[Any]:
        """Complete commands from the table, so that pressing Tab imports none of them."""
        from click.shell_completion import CompletionItem

        verbs = [
            CompletionItem(verb, help=text) for verb, (_, text) in _COMMANDS.items() if verb.startswith(incomplete)
        ]
        return [*verbs, *click.Command.shell_complete(self, ctx, incomplete)]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.UsageError as error:
            raise click.UsageError(_unknown_command_message(args[0]), ctx) from error


def _unknown_command_message(verb: str) -> str:
    import difflib

    if verb in _KUBECTL_ONLY:
        return f"{verb!r} is a kubectl command: run `orchestr8 kubectl {verb}`"
    similar = difflib.get_close_matches(verb, VERBS, n=1)
    return f"unknown command {verb!r}: " + (f"did you mean {similar[0]!r}?" if similar else "see `orchestr8 --help`")


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog="""\b
Get started on one host:
  orchestr8 master init --worker  # Set up a cluster (as root)
  orchestr8 deploy ./shop         # Build a directory and release it
  orchestr8 get apps              # List applications and their health
  orchestr8 logs app/shop         # Read an application's logs
  orchestr8 why app/shop          # Find out why it is not working
  orchestr8 rollback app/shop     # Undo its last release

Run `orchestr8 COMMAND --help` for a command's options and examples.""",
)
@click.version_option(__version__, prog_name="orchestr8")
@with_cluster_options(hidden=True)
def main(**_: Any) -> None:
    """orchestr8 turns Linux hosts into a cluster that serves the Kubernetes API and runs pods with Podman."""


def run() -> NoReturn:
    """Run the command line and exit with a code from docs/reference/command-line.md.

    This skips the interpreter's shutdown, which would be a sixth of the run time of `orchestr8 get`.
    """
    code = _run_command()
    sys.stderr.flush()
    os._exit(code)


def _complete_for_shell() -> int:
    from orchestr8.cli.shell import completion

    return completion.answer(main)


def _run_command() -> int:
    guard_terminals()
    stdout = sys.stdout
    try:
        try:
            code = (
                _complete_for_shell()
                if _COMPLETE in os.environ
                else main.main(prog_name="orchestr8", standalone_mode=False)
            )
        except SystemExit as exit_request:
            if sys.stdout is not stdout:  # click calls sys.exit itself when the pipe is closed
                return _PIPE_CLOSED
            code = exit_request.code
        sys.stdout.flush()
    except click.ClickException as error:
        from orchestr8.cli.failures import show_error

        show_error(error)
        return error.exit_code
    except click.Abort:
        return _INTERRUPTED
    except BrokenPipeError:
        return _PIPE_CLOSED
    return code if isinstance(code, int) else 0
