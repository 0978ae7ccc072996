"""Parse the options that select a cluster, and NAME=VALUE arguments.

The cluster options may come before or after the command: `orchestr8 -n shop get pods`. kubectl's spellings are accepted
too: ``-o=json``, ``--wait=false``, ``--all-namespaces=true``.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import click
from click.core import ParameterSource

from orchestr8.errors import BadRequest

F = TypeVar("F", bound=Callable[..., Any])
CLUSTER_OPTIONS = ("namespace", "context", "kubeconfig", "user", "groups")
_TRUE, _FALSE = ("true", "t", "1"), ("false", "f", "0")
# In these commands, the last value of a repeated option wins, as it does in kubectl.
_KUBECTL_COMMANDS = {
    *("annotate", "api-resources", "api-versions", "apply", "attach", "autoscale", "cordon", "cp", "create", "debug"),
    *("delete", "describe", "diff", "drain", "edit", "events", "exec", "explain", "expose", "get", "kubectl", "label"),
    *("logs", "patch", "port-forward", "replace", "run", "scale", "taint", "top", "uncordon", "version", "wait"),
    *("auth can-i", "auth whoami", "certificate approve", "certificate deny", "cert approve", "cert deny"),
    *("rollout history", "rollout pause", "rollout restart", "rollout resume", "rollout status", "rollout undo"),
    *("set env", "set image", "set resources", "set serviceaccount"),
}
_UNLIKE_KUBECTL = ("--grep", "--level", "--to-point", "--address")  # kubectl lacks these, or uses every value
_OVERRIDABLE = ("--timeout", "--log-level")  # nothing is lost when a script's default is overridden

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
# With this, a script can pass --yes to every command of a family, without knowing which of them ask.
ignored_yes_option = click.option(
    "-y", "--yes", is_flag=True, expose_value=False, help="Has no effect, because this command never asks."
)
output_option = click.option(
    "-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format."
)


def with_cluster_options(*, hidden: bool = False) -> Callable[[F], F]:
    """Add -n, --context, --kubeconfig, --as and --as-group to a command."""

    def with_options(command: F) -> F:
        for option in (
            click.option(
                "--as-group",
                "groups",
                multiple=True,
                metavar="GROUP",
                hidden=hidden,
                help="Group to impersonate; requires --as.",
            ),
            click.option("--as", "user", metavar="USER", hidden=hidden, help="User to impersonate."),
            click.option(
                "--kubeconfig",
                envvar="KUBECONFIG",
                metavar="FILE",
                hidden=hidden,
                help="Kubeconfig file; default: $KUBECONFIG or ~/.kube/config.",
            ),
            click.option(
                "--context", metavar="NAME", hidden=hidden, help="Kubeconfig context; default: the current context."
            ),
            click.option(
                "-n",
                "--namespace",
                metavar="NAME",
                hidden=hidden,
                help="Namespace; default: the context's namespace or 'default'.",
            ),
        ):
            command = option(command)
        return command

    return with_options


def defaults_to_all_namespaces(command: click.Command) -> click.Command:
    """Correct the help of -n for a command that ignores the context's namespace. Apply it above ``click.command``."""
    for option in command.params:
        if isinstance(option, click.Option) and option.name == "namespace":
            option.help = "Namespace; default: all namespaces."
    return command


def option_value(name: str) -> Any:
    """Return the value of an option that may come before or after the command. The last one wins.

    The environment is used only if the option is not on the command line.
    """
    context: click.Context | None = click.get_current_context()
    fallback = None
    while context is not None:
        value = context.params.get(name)
        if value and context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            return value
        fallback = fallback or value
        context = context.parent
    return fallback


def normalize_arguments(command: click.Command, args: Sequence[str]) -> Iterator[str]:
    """Rewrite the arguments of a command or group in the notation that click accepts."""
    options = {name: each for each in command.params for name in (*each.opts, *each.secondary_opts)}
    words = iter(args)
    for word in words:
        if word == "--":
            yield word
            yield from words
        elif not word.startswith("-") or word == "-":
            yield word
            if isinstance(command, click.Group):
                subcommand = command.get_command(click.Context(command), word)
                yield from normalize_arguments(subcommand, [*words]) if subcommand is not None else words
        else:
            name, equals, value = word.partition("=")
            option = options.get(name)
            if not isinstance(option, click.Option):
                yield word
            elif equals:
                yield from _with_value(option, name, value, word)
            else:
                yield word
                if not option.is_flag and not option.count and not isinstance(option.flag_value, str):
                    yield from _take_value(words)  # not for --dry-run, whose value is optional


def _with_value(option: click.Option, name: str, value: str, word: str) -> Iterator[str]:
    if option.is_flag and value.lower() in _TRUE:
        yield name
    elif option.is_flag and value.lower() in _FALSE:
        yield from option.secondary_opts[:1]  # a flag without a negative form is dropped
    elif name.startswith("--") or option.is_flag:
        yield word
    else:
        yield from (name, value)


def _take_value(words: Iterator[str]) -> Iterator[str]:
    """Yield the next argument as an option's value, even if it looks like an option."""
    for word in words:
        yield word
        return


def refuse_repeated_options(root: click.Command, args: Sequence[str]) -> None:
    """Raise UsageError if an option that takes one value has several, of which click would keep only the last.

    An option after a command still overrides the same option before it, which a shell alias may have set.
    """
    command: click.Command | None = root
    path: list[str] = []
    repeated: list[str] = []
    while command is not None:
        context = click.Context(command, resilient_parsing=True, **command.context_settings)
        flags, args = _find_repeated_options(context, args)
        repeated += flags
        if not (args and isinstance(command, click.Group)):
            break
        path.append(args[0])
        command = command.get_command(context, args[0])
        args = args[1:]
    copies_kubectl = any(" ".join(path[:length]) in _KUBECTL_COMMANDS for length in (1, 2))
    for flag in repeated:
        if flag in _UNLIKE_KUBECTL or not (copies_kubectl or flag in _OVERRIDABLE):
            raise click.UsageError(f"{flag} takes one value, but was given different ones: pass it once")


def _find_repeated_options(context: click.Context, args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the single-valued options that have different values, and the arguments that are not options."""
    options = [copy.copy(each) for each in context.command.params if isinstance(each, click.Option)]
    single = [each for each in options if not (each.multiple or each.is_flag or each.count)]
    for option in single:
        option.multiple = True
    values, rest, _ = click.Command(None, params=[*options]).make_parser(context).parse_args([*args])
    return [max(each.opts, key=len) for each in single if len(set(values.get(each.name or "", ()))) > 1], rest


class KeyValueChanges(NamedTuple):
    """The objects and changes in a command's arguments. ``removed`` are the names given as ``NAME-``."""

    objects: tuple[str, ...] = ()
    assigned: Mapping[str, str] = {}
    removed: tuple[str, ...] = ()


def parse_changes(words: Sequence[str], what: str) -> KeyValueChanges:
    """Parse the arguments. ``what`` is the noun for error messages, such as "label". Raises BadRequest."""
    objects: list[str] = []
    assigned: dict[str, str] = {}
    removed: list[str] = []
    for word in words:
        name, equals, value = word.partition("=")
        if equals and name:
            assigned[name] = value
        elif word.endswith("-") and len(word) > 1:
            removed.append(word[:-1])
        elif assigned or removed:
            raise BadRequest(f"objects must come before each {what}: {word!r} is neither NAME=VALUE nor NAME-")
        else:
            objects.append(word)
    if both := [name for name in removed if name in assigned]:
        raise BadRequest(f"cannot both set and remove {', '.join(both)}")
    return KeyValueChanges(tuple(objects), assigned, tuple(removed))


def parse_map(text: str | None) -> dict[str, str]:
    """Parse ``a=1,b=2``. Raises BadRequest."""
    return parse_pairs(text.split(",") if text else ())


def parse_pairs(pairs: Iterable[str]) -> dict[str, str]:
    """Parse strings such as ``a=1``. Raises BadRequest."""
    result = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not name:
            raise BadRequest(f"{pair!r}: expected NAME=VALUE")
        result[name] = value
    return result
