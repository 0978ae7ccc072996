"""Print the output of the commands that run on hosts."""

from __future__ import annotations

import re
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from orchestr8.cli.output import recovery_key
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.printing import ProgressLine
from orchestr8.cli.output.problem_list import print_problem
from orchestr8.cli.output.wrapping import echo

_KEPT_LINES = 200
_MAX_WARNINGS = 200
# A host may run any release, so these patterns must match the output of all of them.
_KEY = re.compile(r" *(O8R(?:-\w+)+)")
_MASTER_READY = re.compile(r"master \S+ is ready")
_WARNING = re.compile(r"warning: (?:(?:host|master|node) \S+: )?(.*?)(?:\. Next(?:, on \S+)?: (.*))?")


class HostOutput:
    """Prints every line after the name of its host."""

    @contextmanager
    def of_command(self, host: str) -> Iterator[Callable[[str], None]]:
        """Yield the function that receives the lines of one command. Commands may run in several threads."""
        yield lambda line: echo(line, label=f"{host}: ")


class SetupOutput(HostOutput):
    """Holds back the warnings and the recovery key for the summary.

    A terminal shows the other lines as progress, and keeps them only if the command fails. A pipe gets all of them.
    """

    def __init__(self) -> None:
        self.recovery_key = ""
        self.first_master = ""
        self._warnings: dict[tuple[str, str], dict[str, str]] = {}  # (cause, remedy) -> host -> text
        self._lock = threading.Lock()

    @contextmanager
    def of_command(self, host: str) -> Iterator[Callable[[str], None]]:
        hidden = deque[str](maxlen=_KEPT_LINES)
        is_master_ready = False

        def receive(line: str) -> None:
            nonlocal is_master_ready
            is_master_ready = is_master_ready or bool(_MASTER_READY.fullmatch(line))
            with self._lock:
                if self._hold_back(host, line, is_master_ready=is_master_ready):
                    return
                if sys.stdout.isatty():
                    hidden.append(line)
                    progress.update(f"{host}: {line}")
                else:
                    echo(line, label=f"{host}: ")

        try:
            with ProgressLine() as progress:
                yield receive
        except Failure:
            with self._lock:
                for line in hidden:
                    echo(line, label=f"{host}: ")
            raise

    def print_warnings(self) -> None:
        """Print each warning once, with all the hosts that reported it."""
        for texts in self._warnings.values():
            print_problem("warning", f"{', '.join(sorted(texts))}: {texts[min(texts)]}", err=False)

    def _hold_back(self, host: str, line: str, *, is_master_ready: bool) -> bool:
        if key := _KEY.fullmatch(line):
            self.recovery_key, self.first_master = key[1], host
            return True
        if (warning := _WARNING.fullmatch(line)) and len(self._warnings) < _MAX_WARNINGS:
            cause, remedy = warning.groups("")
            # A new master lists the problems of the membership so far, which the next master may resolve.
            if not (is_master_ready and remedy):
                without_figures = re.sub(r"(?<!\S)[\d.]+(?=%| (?:ms|s|[KMG]i?B)\b)", "", cause)
                text = f"{cause}. Next: {remedy}" if remedy else cause
                self._warnings.setdefault((without_figures, remedy), {})[host] = text
            return True
        return line == recovery_key.HEADING
