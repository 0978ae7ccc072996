"""Place and remove the files by which shells and `man` know orchestr8: completion scripts and manual pages."""

from __future__ import annotations

from pathlib import Path

import click

from orchestr8.cli import manual
from orchestr8.cli.verbs import completion
from orchestr8.release.versions import make_open_folder

SHARE = Path("/usr/local/share")
PAGES = "man/man1"
SCRIPTS = {
    "bash": "bash-completion/completions/orchestr8",
    "zsh": "zsh/site-functions/_orchestr8",
    "fish": "fish/vendor_completions.d/orchestr8.fish",
}


def contents(root: click.Command) -> dict[str, str]:
    """Return the files by their paths below a folder such as ``SHARE``. ``root`` is the command `orchestr8`."""
    scripts = {path: completion.script(root, shell) for shell, path in SCRIPTS.items()}
    return scripts | {f"{PAGES}/{name}": text for name, text in manual.pages(root).items()}


def place(share: Path = SHARE) -> list[Path]:
    """Write the running command's files in place of an earlier version's, and return them. Raises OSError."""
    files = contents(click.get_current_context().find_root().command)
    remove(share)
    for name, text in files.items():
        make_open_folder((share / name).parent)
        (share / name).write_text(text)
        (share / name).chmod(0o644)
    return [share / name for name in files]


def remove(share: Path = SHARE) -> list[Path]:
    """Remove what ``place`` of any version wrote, and return it. Raises OSError."""
    pages = sorted((share / PAGES).glob("orchestr8*.1"))
    ours = [page for page in pages if page.is_file() and page.read_bytes().startswith(manual.FIRST_LINE.encode())]
    ours += [share / path for path in SCRIPTS.values() if (share / path).exists()]
    for path in ours:
        path.unlink()
    return ours
