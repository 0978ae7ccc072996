"""The commit and date of this build, for ``/version``."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

from orchestr8.util.programs import run_program
from orchestr8.version import COMMIT

_GIT_SECONDS = 5
_TIME = re.compile(r"\.(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)\+")


@cache
def commit() -> str:
    """Return the full commit hash, or "" if it is unknown. When running from a clone, query git once."""
    clone = Path(__file__).resolve().parents[2]
    if COMMIT or not (clone / ".git").exists():
        return COMMIT
    command = ["git", "-C", str(clone), "rev-parse", "HEAD"]
    try:
        return run_program(command, seconds=_GIT_SECONDS).check().text.strip()
    except OSError:
        return ""


def date(version: str) -> str:
    """Return the time in a build's version as RFC 3339, or the Unix epoch like an unstamped Kubernetes build."""
    match = _TIME.search(version)
    return "{}-{}-{}T{}:{}:{}Z".format(*match.groups()) if match else "1970-01-01T00:00:00Z"
