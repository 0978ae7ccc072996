"""Find the host's programs that git sources need."""

from __future__ import annotations

import shutil

from orchestr8.distributions.host import install_command
from orchestr8.util import limited_programs


def check_program(name: str) -> str:
    """Return the command that installs git or ssh, or "" if this host has the program."""
    if shutil.which(name, path=limited_programs.SEARCH_PATH):
        return ""
    return install_command("openssh-client" if name == "ssh" else name)
