"""Output that both kinds of deployment share."""

from __future__ import annotations

import contextlib
import sys
from typing import TextIO

from orchestr8.cli.objects.changes import ChangeSender


def keeping_stdout_for_objects(sender: ChangeSender) -> contextlib.AbstractContextManager[TextIO]:
    """Send messages to stderr if the user asked for an output format."""
    return contextlib.redirect_stdout(sys.stderr if sender.has_format else sys.stdout)
