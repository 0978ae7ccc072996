"""Clone this repository with its uncommitted changes."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests import ROOT
from tests.runner.repository import list_files


def clone_working_tree(directory: Path) -> None:
    commit = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=ROOT, text=True).strip()
    subprocess.run(["git", "clone", "-q", "--no-checkout", ROOT, directory], check=True)
    subprocess.run(["git", "reset", "-q", commit], cwd=directory, check=True)
    for name in list_files():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, directory / name)
