"""The `completion` command, which prints the script for a shell."""

from __future__ import annotations

import click

PROGRAM = "orchestr8"
VARIABLE = "_ORCHESTR8_COMPLETE"  # set by the shell to request completions; handled in cli/hosts/shell/completion.py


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
    click.echo(completion_script(ctx.find_root().command, shell))


def completion_script(root: click.Command, shell: str) -> str:
    # imported late: most commands load this module
    from click.shell_completion import ShellComplete, get_completion_class

    script_class = get_completion_class(shell)
    assert script_class is not None
    # BashComplete.source() checks the version of bash, which may not be installed on this host.
    text = ShellComplete.source(script_class(root, {}, PROGRAM, VARIABLE))
    # When autoloaded from zsh's fpath, click's script only completes during loading and ignores the second Tab.
    return text.replace("$zsh_eval_context[-1] == loadautofunc", f"$funcstack[1] == _{PROGRAM}")
