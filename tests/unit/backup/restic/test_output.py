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


@pytest.mark.parametrize(
    ("error", "is_tolerated"),
    [
        ("xattr.LRemove /x/a security.ima: permission denied", True),
        ("xattr.LSet /x/a user.a: no space left on device", False),
        ("lchown /x/mknod a: operation not permitted", False),
        ("mknod /x/a: operation not permitted: input/output error", False),
    ],
)
def test_restore_may_leave_out_only_devices_and_attributes(error: str, is_tolerated: bool) -> None:
    diagnostics = Diagnostics([])
    for text in [error, *["mknod /x/a: operation not permitted"] * 500]:
        line = {"message_type": "error", "during": "restore", "item": "/" + "a" * 4000, "error": {"message": text}}
        diagnostics.add(json.dumps(line).encode())
    assert diagnostics.failure("restore", 1) is not None  # restic has not finished
    diagnostics.add(json.dumps({"message_type": "exit_error", "message": "Fatal: There were 501 errors\n"}).encode())
    assert (diagnostics.failure("restore", 1) is None) == is_tolerated
    assert len(diagnostics.left_out.examples) == 100 and len(diagnostics.left_out.describe()) < 500
