"""The entry point of the command line. Each command's module is imported only when the command is used."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any, NoReturn

import click

from orchestr8 import __version__
from orchestr8.cli.options.arguments import normalize_arguments, refuse_repeated_options, with_cluster_options
from orchestr8.cli.output.help_text import ExampleFormatter
from orchestr8.util.terminal_text import guard_terminals

click.Context.formatter_class = ExampleFormatter  # every command creates its own context

_INTERRUPTED = 130
_PIPE_CLOSED = 141  # the reader of our output has exited (`| head`)
_COMPLETE = "_ORCHESTR8_COMPLETE"  # set by the shell when the user presses Tab
_RESERVED_NAMES = ("exec", "import", "set")  # Python keywords and builtins, whose functions have a trailing underscore

# --help section -> command -> (module, summary)
_GROUPS: dict[str, dict[str, tuple[str, str]]] = {
    "Everyday commands": {
        "deploy": ("applications.deploy.command", "Build a directory and serve it over HTTPS"),
        "get": ("objects.inspect.get", "List applications (`get apps`) or other objects"),
        "logs": ("objects.containers.logs", "Print container logs"),
        "why": ("objects.inspect.why", "Explain why an application is not working"),
        "rollback": ("applications.rollouts.rollback", "Return to an earlier release or time"),
        "status": ("hosts.monitoring.status", "Show the cluster's masters, nodes and problems"),
        "describe": ("objects.inspect.describe", "Show the details and events of objects"),
        "exec": ("objects.containers.exec", "Run a command in a container"),
        "delete": ("objects.change.delete", "Delete objects by name, label or file"),
        "dashboard": ("access.dashboard", "Print a login link for the web dashboard"),
    },
    "Applications": {
        "database": ("applications.databases.command", "Run PostgreSQL, MariaDB or Valkey with backups"),
        "run": ("applications.run", "Run an image in a single pod"),
        "expose": ("applications.expose", "Create a Service for a workload or pod"),
        "scale": ("applications.scale", "Set the number of replicas"),
        "autoscale": ("applications.scale", "Scale a workload automatically"),
        "rollout": ("applications.rollouts.rollout", "Manage rollouts; follow or cancel operations"),
        "compose": ("applications.compose.command", "Run or convert a Compose or Swarm stack file"),
        "source": ("applications.source", "Sync objects from a Git repository"),
        "image": ("applications.builds.command", "Load, list and remove images without a registry"),
    },
    "Data": {
        "volume": ("data.volumes.command", "List, back up, restore and move persistent volumes"),
        "backup": ("data.backups.command", "Create, list, verify, download and restore backups"),
        "clone": ("data.clone", "Copy a namespace with its data, for testing"),
    },
    "Exports": {
        "export": ("exports.export", "Export objects, or an application with its data"),
        "import": ("exports.import_file", "Import exported objects, or an application with its data"),
    },
    "Objects: create and change": {
        "apply": ("objects.change.apply", "Create or update objects from manifest files"),
        "create": ("objects.create.command", "Create objects from files or arguments"),
        "edit": ("objects.change.edit", "Edit objects in an editor"),
        "set": ("objects.change.set", "Set a workload's image, environment or resources"),
        "patch": ("objects.change.edit", "Update fields of objects with a patch"),
        "replace": ("objects.create.command", "Replace objects with the contents of files"),
        "label": ("objects.change.label", "Add, change or remove labels"),
        "annotate": ("objects.change.label", "Add, change or remove annotations"),
        "diff": ("objects.change.diff", "Show what apply would change, or what changed"),
        "revert": ("objects.inspect.history", "Restore any object from its history, even if deleted"),
    },
    "Objects: inspect and debug": {
        "events": ("objects.inspect.events", "List recent events"),
        "top": ("objects.inspect.top", "Show the CPU and memory usage of nodes or pods"),
        "history": ("objects.inspect.history", "Show who changed or deleted objects"),
        "timeline": ("objects.inspect.history", "Show what happened to a workload, node or namespace"),
        "wait": ("objects.inspect.wait", "Wait until objects meet a condition"),
        "debug": ("objects.containers.debug", "Debug a pod or node with a temporary container"),
        "attach": ("objects.containers.exec", "Attach to a running container"),
        "port-forward": ("objects.containers.port_forward", "Forward local ports to a pod"),
        "cp": ("objects.containers.cp", "Copy files to or from a container"),
    },
    "Objects: reference and kubectl": {
        "example": ("objects.create.command", "Print the manifest of an example application"),
        "explain": ("objects.inspect.api_resources", "Show the documentation of a resource and its fields"),
        "api-resources": ("objects.inspect.api_resources", "List the API resources that the cluster supports"),
        "api-versions": ("objects.inspect.api_resources", "List the API versions that the cluster supports"),
        "kubectl": ("objects.kubectl", "Run kubectl with the same kubeconfig"),
    },
    "Hosts: set up": {
        "up": ("hosts.daemons", "Run a single-host cluster in the foreground"),
        "master": ("hosts.daemons", "Set up, run and manage masters"),
        "worker": ("hosts.daemons", "Run or stop this host's worker"),
        "join": ("hosts.setup.join", "Join this host to a cluster as a worker or master"),
        "leave": ("hosts.setup.leave", "Drain this host and remove it from its cluster"),
        "token": ("hosts.setup.token", "Create, list and delete join tokens"),
        "cluster": ("hosts.remote.command", "Create, extend, upgrade or destroy a cluster over SSH"),
        "install": ("hosts.setup.install", "Install orchestr8, its dependencies and systemd units"),
        "uninstall": ("hosts.setup.uninstall", "Remove the systemd units, or all of orchestr8"),
        "completion": ("hosts.shell.command", "Print the completion script for your shell"),
    },
    "Hosts: maintain": {
        "upgrade": ("hosts.upgrade.command", "Upgrade or roll back every host in the cluster"),
        "drain": ("hosts.nodes.drain", "Evict all pods from a node, and optionally reboot it"),
        "cordon": ("hosts.nodes.drain", "Mark a node as unschedulable"),
        "uncordon": ("hosts.nodes.drain", "Mark a node as schedulable"),
        "taint": ("hosts.nodes.taint", "Add or remove node taints"),
        "node": ("hosts.nodes.node", "Remove or fence a node, or change its roles"),
        "whatif": ("hosts.nodes.whatif", "Simulate a drain, host failure, scale-up or apply"),
        "network": ("hosts.nodes.network", "Inspect the network, rotate keys and open ports"),
    },
    "Hosts: monitor": {
        "doctor": ("hosts.monitoring.doctor", "Check hosts for problems and suggest fixes"),
        "notify": ("hosts.monitoring.notify", "Send alerts by webhook or email"),
        "monitoring": ("hosts.monitoring.command", "Print Prometheus alert rules or a Grafana dashboard"),
        "version": ("hosts.monitoring.status", "Show the client and cluster versions"),
    },
    "Access": {
        "login": ("access.login.command", "Log in to a cluster with single sign-on"),
        "logout": ("access.login.command", "Delete the tokens that `login` saved"),
        "kubeconfig": ("access.kubeconfig", "Create a kubeconfig for a user"),
        "auth": ("access.auth", "Check permissions and configure single sign-on"),
        "certificate": ("access.certificates.command", "Approve requests, rotate the CA and revoke access"),
        "secrets": ("access.secrets", "Rotate the keys that encrypt cluster state on disk"),
        "audit": ("access.audit", "Search the audit logs of all masters"),
    },
}
# alias -> (module, the command that it stands for). Aliases are not offered by completion.
ALIASES = {
    "cert": ("access.certificates.command", "certificate"),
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
    from orchestr8.cli.hosts.shell import completion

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
        from orchestr8.cli.output.failures import show_error

        show_error(error)
        return error.exit_code
    except click.Abort:
        return _INTERRUPTED
    except BrokenPipeError:
        return _PIPE_CLOSED
    return code if isinstance(code, int) else 0
