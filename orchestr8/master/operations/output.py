"""The bounded output that an operation keeps in its status, so that a client can read it through any master. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import BUILD_LOG, NOTE, POD_LOG, RESTRICTED, Operation, OutputLine
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.view import View

_LINE_CHARS, _LINE_OVERHEAD_CHARS = 4_096, 20
_RESTRICTED_CHARS = 400  # so that the encrypted line fits
_KEPT_CHARS = 32_768  # for logs, and again for other lines, so that a noisy log cannot displace a warning


def with_lines(output: Sequence[OutputLine], kind: str, texts: Iterable[str]) -> tuple[OutputLine, ...]:
    """Return the output with more lines, and without the oldest ones that no longer fit."""
    first = output[-1].number + 1 if output else 0
    lines = [*output, *(OutputLine(number, kind, text[:_LINE_CHARS]) for number, text in enumerate(texts, first))]
    kept, chars = [], {True: 0, False: 0}
    for line in reversed(lines):
        is_log = line.kind in (BUILD_LOG, POD_LOG, RESTRICTED)
        chars[is_log] += len(line.text) + _LINE_OVERHEAD_CHARS
        if chars[is_log] <= _KEPT_CHARS:
            kept.append(line)
    return tuple(reversed(kept))


def restricted_line(view: View, namespace: str, kind: str, text: str, nonce: str) -> tuple[str, str]:
    """Return the kind and the text of a line that only the readers of the namespace's logs may see."""
    return RESTRICTED, conceal(view, (namespace, kind, text[:_RESTRICTED_CHARS]), nonce)


def revealed_output(view: View, operation: Operation, reader: Identity, first: int = 0) -> Iterator[OutputLine]:
    """Yield the lines from the number ``first``, as this user may see them."""
    permission = Attributes("get", "", "pods", "log", operation.namespace)
    for line in (each for each in operation.status.output if each.number >= first):
        kind, text = line.kind, line.text
        if kind == RESTRICTED:
            kind = NOTE
            text = "(this line needs permission to read the namespace's logs)"
            with suppress(Orchestr8Error, ValueError, msgspec.DecodeError):  # the key may have changed
                namespace, *content = reveal(view, line.text, tuple[str, str, str])
                if namespace == operation.namespace and is_allowed(reader, permission, view):
                    kind, text = content
        yield OutputLine(line.number, kind, text)
