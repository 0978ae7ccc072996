"""Installation and removal of the shell completion scripts and man pages."""

from __future__ import annotations

from pathlib import Path

import click

from orchestr8.cli.hosts.shell import man_pages
from orchestr8.cli.hosts.shell.command import completion_script
from orchestr8.release.versions import create_readable_directory

PAGES = "usr/local/share/man/man1"
SCRIPTS = {
    "bash": "usr/local/share/bash-completion/completions/orchestr8",
    "zsh": "usr/local/share/zsh/site-functions/_orchestr8",
    "fish": "etc/fish/completions/orchestr8.fish",  # Debian's fish does not search /usr/local
}


def place(root: Path = Path("/")) -> list[Path]:
    """Write this version's files, replacing those of earlier versions, and return their paths. Raises OSError."""
    command = click.get_current_context().find_root().command
    files = {root / path: completion_script(command, shell) for shell, path in SCRIPTS.items()}
    files |= {root / PAGES / name: text for name, text in man_pages.pages(command).items()}
    remove(root)
    for path, text in files.items():
        create_readable_directory(path.parent)
        path.write_text(text)
        path.chmod(0o644)
    return list(files)


def remove(root: Path = Path("/")) -> list[Path]:
    """Remove the files that any version installed, and return their paths. Raises OSError."""
    pages = sorted((root / PAGES).glob("orchestr8*.1"))
    ours = [page for page in pages if page.is_file() and page.read_bytes().startswith(man_pages.FIRST_LINE.encode())]
    ours += [root / path for path in SCRIPTS.values() if (root / path).exists()]
    for path in ours:
        path.unlink()
    return ours
