"""The `kubectl` command, which runs the bundled kubectl or the one on the PATH."""

from __future__ import annotations

import os
import shutil
import signal

import click
from click.core import ParameterSource
from click.shell_completion import CompletionItem

from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.release import tree
from orchestr8.util.programs import ProgramTimeout, run_program

_OPTIONS = {"namespace": "--namespace", "context": "--context", "kubeconfig": "--kubeconfig", "user": "--as"}
_COMPLETION_SECONDS = 30
_NO_FILES = 4  # cobra's ShellCompDirectiveNoFileComp


class _PassthroughCommand(click.Command):
    """A command that passes all arguments to kubectl, including ``--``. Only a lone --help is handled here."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args in (["--help"], ["-h"]):
            return super().parse_args(ctx, args)
        ctx.params["words"] = [*_global_options(ctx.find_root()), *args]
        return []

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return ["ARGUMENT..."]

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        program = _program()
        if program is None:
            return []
        request = [program, "__complete", *ctx.params.get("words", ()), incomplete]
        try:
            done = run_program(request, seconds=_COMPLETION_SECONDS)
        except ProgramTimeout:
            return []
        *lines, directive = done.text.splitlines() or [""]
        if not lines and directive[1:].isdigit() and not int(directive[1:]) & _NO_FILES:
            return [CompletionItem(incomplete, type="file")]
        return [CompletionItem(line.partition("\t")[0]) for line in lines if line.startswith(incomplete)]


@click.command(
    cls=_PassthroughCommand,
    epilog="""\b
Examples:
  orchestr8 kubectl get pods -o go-template='{{len .items}}'
  orchestr8 kubectl config get-contexts
  orchestr8 kubectl help  # Show kubectl's own help
  alias kubectl='orchestr8 kubectl'
""",
)
def kubectl(words: list[str]) -> None:
    """Run kubectl with the same kubeconfig.

    The binary and the .deb package include the upstream kubectl. A pip installation uses the one on the PATH.
    """
    program = _program()
    if program is None:
        raise Failure(
            "kubectl is not on the PATH, and a pip installation of orchestr8 does not include it",
            "use orchestr8's binary or .deb package, or see https://kubernetes.io/docs/tasks/tools/",
            NOT_FOUND,
        )
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores SIGPIPE, and kubectl would inherit that
    try:
        os.execv(program, [program, *words])
    except OSError as error:
        raise Failure(f"{program}: {error.strerror}") from error


def _program() -> str | None:
    release = tree.running_tree()
    return str(release / tree.KUBECTL) if release else shutil.which("kubectl")


def _global_options(root: click.Context) -> list[str]:
    """Return the global options that preceded the command, as in `orchestr8 -n shop kubectl get pods`."""
    typed = [name for name in _OPTIONS if root.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    groups = root.params.get("groups") or ()
    return [*(f"{_OPTIONS[name]}={root.params[name]}" for name in typed), *(f"--as-group={each}" for each in groups)]
