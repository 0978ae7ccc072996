"""Complete verbs, options, kinds and names in the user's shell, for `orchestr8 completion`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator

import click

from orchestr8.cli.cluster import Cluster, open_chosen_cluster
from orchestr8.cli.options import option_value
from orchestr8.cli.pods import find_pods
from orchestr8.client import access
from orchestr8.client.resources import TABLE_ACCEPT, Resource, with_query
from orchestr8.errors import Orchestr8Error

PROGRAM = "orchestr8"
VARIABLE = "_ORCHESTR8_COMPLETE"  # by which a shell asks; cli/shells.py answers

_MOST = 500
Complete = Callable[[click.Context, click.Parameter, str], list[str]]


@click.command(
    epilog="""\b
Examples:
  source <(orchestr8 completion bash)                                            for this shell
  orchestr8 completion bash > ~/.local/share/bash-completion/completions/orchestr8
  orchestr8 completion zsh > "${fpath[1]}/_orchestr8"
  orchestr8 completion fish > ~/.config/fish/completions/orchestr8.fish
"""
)
@click.argument("shell", type=click.Choice(("bash", "zsh", "fish")))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the completion script for your shell.

    `orchestr8 install` and the .deb place it for every user of the host.
    """
    click.echo(script(ctx.find_root().command, shell))


def script(root: click.Command, shell: str) -> str:
    from click.shell_completion import ShellComplete, get_completion_class  # most verbs load this module

    script_class = get_completion_class(shell)
    assert script_class is not None
    # The method of bash's class would look for a bash, which this host need not have.
    text = ShellComplete.source(script_class(root, {}, PROGRAM, VARIABLE))
    # Loaded from zsh's fpath, click's script answers only while it is being loaded, and so ignores the second Tab.
    return text.replace("$zsh_eval_context[-1] == loadautofunc", f"$funcstack[1] == _{PROGRAM}")


def complete_names(kind: str = "") -> Complete:
    """Return a ``shell_complete`` function for names of this kind; without a kind it completes a kind, then its
    names."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
        value = context.params.get(parameter.name or "") or ()
        before = value if isinstance(value, tuple) else ()
        return _offered(context, incomplete, lambda cluster: _words(cluster, kind, before, incomplete))

    return complete


def complete_containers(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete a container of the pod or workload that the parameter ``what`` names."""

    def containers(cluster: Cluster) -> Iterator[str]:
        # While an option lacks its value, click has not handed out the arguments.
        what = context.params.get("what") or next(iter(context.args), None)
        for pod in find_pods(cluster, what)[0][:1] if what and isinstance(what, str) else ():
            for field in ("containers", "initContainers", "ephemeralContainers"):
                yield from (each["name"] for each in pod["spec"].get(field) or ())

    return _offered(context, incomplete, containers)


def complete_masters(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    def masters(cluster: Cluster) -> Iterator[str]:
        return (each["name"] for each in cluster.api.get("/orchestr8/v1/masters").get("masters") or ())

    return _offered(context, incomplete, masters)


def complete_contexts(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, OSError):
        names = access.context_names(access.kubeconfig_paths(option_value("kubeconfig")))
        return [name for name in names if name.startswith(incomplete)]
    return []


def _offered(context: click.Context, incomplete: str, words: Callable[[Cluster], Iterable[str]]) -> list[str]:
    """Return those of the cluster's words that fit, or none: errors would disturb somebody who is typing."""
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, click.ClickException, OSError):
        with contextlib.closing(open_chosen_cluster()) as cluster:
            return [word for word in words(cluster) if word.startswith(incomplete)]
    return []


def _words(cluster: Cluster, kind: str, before: tuple[str, ...], incomplete: str) -> Iterator[str]:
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
    table = cluster.api.get(with_query(resource.path(cluster.namespace), {"limit": _MOST}), TABLE_ACCEPT)
    return (row["object"]["metadata"]["name"] for row in table.get("rows") or ())
