"""Find the host's programs that git sources need."""

from __future__ import annotations

import shutil

from orchestr8.distributions.host import install_command
from orchestr8.util.limited_programs import SEARCH_PATH


def check_program(name: str) -> str:
    """Return the command that installs git or ssh, or "" if this host has the program."""
    return "" if shutil.which(name, path=SEARCH_PATH) else install_command("openssh-client" if name == "ssh" else name)
