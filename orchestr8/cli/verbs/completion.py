"""The `completion` command, and completion functions for kinds and object names."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator

import click

from orchestr8.cli.cluster import Cluster, open_chosen_cluster
from orchestr8.cli.objects.pods import find_pods
from orchestr8.cli.options import option_value
from orchestr8.client import access
from orchestr8.client.resources import TABLE_ACCEPT, Resource, with_query
from orchestr8.errors import Orchestr8Error

PROGRAM = "orchestr8"
VARIABLE = "_ORCHESTR8_COMPLETE"  # set by the shell to request completions; handled in cli/shell/completion.py

_MAX_NAMES = 500
Complete = Callable[[click.Context, click.Parameter, str], list[str]]


@click.command(
    epilog="""\b
Examples:
  # Enable completion in the current bash
  source <(orchestr8 completion bash)
  # Install it for bash
  orchestr8 completion bash > ~/.local/share/bash-completion/completions/orchestr8
  # Install it for zsh
  orchestr8 completion zsh > "${fpath[1]}/_orchestr8"
  # Install it for fish
  orchestr8 completion fish > ~/.config/fish/completions/orchestr8.fish
"""
)
@click.argument("shell", type=click.Choice(("bash", "zsh", "fish")))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the completion script for your shell.

    `orchestr8 install` and the .deb package install it for all users.
    """
    click.echo(script(ctx.find_root().command, shell))


def script(root: click.Command, shell: str) -> str:
    # imported late: most commands load this module
    from click.shell_completion import ShellComplete, get_completion_class

    script_class = get_completion_class(shell)
    assert script_class is not None
    # BashComplete.source() checks the version of bash, which may not be installed on this host.
    text = ShellComplete.source(script_class(root, {}, PROGRAM, VARIABLE))
    # When autoloaded from zsh's fpath, click's script only completes during loading and ignores the second Tab.
    return text.replace("$zsh_eval_context[-1] == loadautofunc", f"$funcstack[1] == _{PROGRAM}")


def complete_names(kind: str = "") -> Complete:
    """Return a ``shell_complete`` function for the names of a kind, or for a kind followed by names."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
        value = context.params.get(parameter.name or "") or ()
        before = value if isinstance(value, tuple) else ()
        return _matching(context, incomplete, lambda cluster: _candidates(cluster, kind, before, incomplete))

    return complete


def complete_containers(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete a container name of the pod or workload in the ``what`` parameter."""

    def containers(cluster: Cluster) -> Iterator[str]:
        # click does not assign the arguments while an option is still missing its value.
        what = context.params.get("what") or next(iter(context.args), None)
        for pod in find_pods(cluster, what)[0][:1] if what and isinstance(what, str) else ():
            for field in ("containers", "initContainers", "ephemeralContainers"):
                yield from (each["name"] for each in pod["spec"].get(field) or ())

    return _matching(context, incomplete, containers)


def complete_masters(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    def masters(cluster: Cluster) -> Iterator[str]:
        return (each["name"] for each in cluster.api.get("/orchestr8/v1/masters").get("masters") or ())

    return _matching(context, incomplete, masters)


def complete_contexts(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, OSError):
        names = access.context_names(access.kubeconfig_paths(option_value("kubeconfig")))
        return [name for name in names if name.startswith(incomplete)]
    return []


def _matching(context: click.Context, incomplete: str, words: Callable[[Cluster], Iterable[str]]) -> list[str]:
    """Return the candidates that match ``incomplete``. Errors are suppressed because the user is typing."""
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, click.ClickException, OSError):
        with contextlib.closing(open_chosen_cluster()) as cluster:
            return [word for word in words(cluster) if word.startswith(incomplete)]
    return []


def _candidates(cluster: Cluster, kind: str, before: tuple[str, ...], incomplete: str) -> Iterator[str]:
    kind_word, slash, _ = incomplete.partition("/")
    if slash:
        yield from (f"{kind_word}/{name}" for name in _names(cluster, cluster.find(kind_word)))
    elif kind:
        yield from _names(cluster, cluster.find(kind))
    elif not before:
        yield from sorted({resource.plural for resource in cluster.catalogue().resources})
    elif "/" not in before[0]:
        yield from (name for name in _names(cluster, cluster.find(before[0])) if name not in before)


def _names(cluster: Cluster, resource: Resource) -> Iterator[str]:
    table = cluster.api.get(with_query(resource.path(cluster.namespace), {"limit": _MAX_NAMES}), TABLE_ACCEPT)
    return (row["object"]["metadata"]["name"] for row in table.get("rows") or ())
