"""Tab completion for bash, zsh and fish, using click's scripts and protocol.

A parameter without its own completion function gets one based on its name or its metavar, such as FILE or NODE.
"""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable
from typing import NoReturn

import click
from click.shell_completion import BashComplete, CompletionItem, FishComplete, ShellComplete, ZshComplete

from orchestr8.cli.hosts.shell.command import PROGRAM, VARIABLE
from orchestr8.cli.objects.workloads.pods import complete_containers
from orchestr8.cli.options import completion

_ANSWER_SECONDS = 5  # the shell blocks the keyboard while it waits
# The shell inserts a completion unquoted, and the names of some kinds may contain any character.
_PLAIN_WORD = re.compile(r"[\w.:@/+=-]+", re.ASCII)
_BY_NAME: dict[str, completion.Complete] = {
    "--namespace": completion.complete_names("namespaces"),
    "--context": completion.complete_contexts,
    "--container": complete_containers,
}


class _Shell(ShellComplete):
    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem]:
        _add_completions(self.cli, set(args))
        items = super().get_completions(args, incomplete)
        return [self.as_word(each, incomplete) for each in items if each.type != "plain" or _is_plain(each)]

    def as_word(self, item: CompletionItem, incomplete: str) -> CompletionItem:
        """Return the replacement for the current word. For ``--option=value``, click returns only the value."""
        option, equals, _ = incomplete.partition("=")
        if item.type == "plain" and equals and option.startswith("-"):
            return CompletionItem(f"{option}={item.value}", help=item.help)
        return item


class _Bash(_Shell, BashComplete):
    """Completion for bash, which splits words at ``=`` and ``:`` and expects only the last part in return."""

    def get_completion_args(self) -> tuple[list[str], str]:
        args, incomplete = super().get_completion_args()
        words: list[str] = []
        joins = False
        for word in (*args, incomplete):
            if words and (word in ("=", ":") or (joins and word)):
                words[-1] += word
            else:
                words.append(word)
            joins = word in ("=", ":")
        return words[:-1], words[-1]

    def as_word(self, item: CompletionItem, incomplete: str) -> CompletionItem:
        kept = max(incomplete.rfind("="), incomplete.rfind(":")) + 1
        return CompletionItem(super().as_word(item, incomplete).value[kept:]) if item.type == "plain" else item


class _Zsh(_Shell, ZshComplete):
    pass


class _Fish(_Shell, FishComplete):
    pass


SHELLS: dict[str, type[ShellComplete]] = {"bash": _Bash, "zsh": _Zsh, "fish": _Fish}


def answer(root: click.Command) -> int:
    """Handle the completion request in the environment, and return the exit code."""
    shell, _, action = os.environ[VARIABLE].partition("_")
    if shell not in SHELLS or action not in ("source", "complete"):
        return 2
    signal.signal(signal.SIGALRM, _exit_on_timeout)
    signal.alarm(_ANSWER_SECONDS)
    completer = SHELLS[shell](root, {}, PROGRAM, VARIABLE)
    click.echo(completer.source() if action == "source" else completer.complete())
    return 0


def _exit_on_timeout(*_: object) -> NoReturn:
    raise SystemExit(0)


def _is_plain(item: CompletionItem) -> bool:
    return _PLAIN_WORD.fullmatch(item.value) is not None


def _add_completions(command: click.Command, typed: set[str]) -> None:
    """Add default completions to the commands on the command line, without importing the others."""
    for parameter in command.params:
        if parameter.type is click.STRING and (complete := _default_completion(parameter)):
            parameter.shell_complete = complete  # type: ignore[method-assign,assignment]
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in typed.intersection(command.list_commands(context)):
            if subcommand := command.get_command(context, name):
                _add_completions(subcommand, typed)


def _default_completion(parameter: click.Parameter) -> Callable[[click.Context, str], list[CompletionItem]] | None:
    placeholders = set(re.findall(r"[A-Z]+", parameter.metavar or ""))
    if placeholders & {"FILE", "DIR", "SOURCE", "TARGET"} and "PORT" not in placeholders:
        return lambda _, incomplete: [CompletionItem(incomplete, type="file")]
    complete = next((_BY_NAME[name] for name in parameter.opts if name in _BY_NAME), None)
    if placeholders == {"NODE"}:
        complete = completion.complete_names("nodes")
    elif placeholders == {"CONTAINER"}:
        complete = complete_containers
    if complete is None:
        return None
    return lambda context, incomplete: [CompletionItem(word) for word in complete(context, parameter, incomplete)]
