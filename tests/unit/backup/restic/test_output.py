from __future__ import annotations

import json

import pytest

from orchestr8.backup.restic.output import Diagnostics

VANISHED, DAMAGED = "open a: no such file or directory", "read b: input/output error"


@pytest.mark.parametrize(
    ("is_live_copy", "errors", "counts"),
    [(True, [VANISHED], True), (False, [VANISHED], False), (True, [VANISHED, DAMAGED], False), (True, [], False)],
)
def test_exit_code_3_counts_only_if_live_files_vanished(is_live_copy: bool, errors: list[str], counts: bool) -> None:
    diagnostics = Diagnostics([], is_live_copy=is_live_copy)
    for error in errors:
        line = {"message_type": "error", "error": {"message": error}, "during": "archival", "item": "a"}
        diagnostics.add(json.dumps(line).encode())
    assert (diagnostics.failure("backup", 3) is None) == counts


def test_error_is_one_short_line_without_secrets_or_control_characters() -> None:
    diagnostics = Diagnostics(["hunter2"])
    for number in range(1_000):
        diagnostics.add(b"\xff key hunter2 \x1b[2J\r%d" % number + b"x" * 1_000)
    message = str(diagnostics.failure("backup", 1))
    assert "key *** [2J 999x" in message
    assert message.isprintable()
    assert len(message) < 1_300
