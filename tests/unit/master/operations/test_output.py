"""Tests of the output that an operation keeps."""

from __future__ import annotations

from orchestr8.api.operation import BUILD_LOG, WARNING
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.master.operations.output import with_lines


def test_noisy_log_is_bounded_displaces_no_warning_and_is_printed_once(capsys):
    output = with_lines(with_lines((), WARNING, ["careful"]), BUILD_LOG, (f"line {each}" for each in range(50_000)))
    assert len(output) < 2_000
    printer = OutputPrinter()
    for _ in range(2):  # as after a lost connection
        printer.print_lines((each.number, each.kind, each.text) for each in output)
    printed = capsys.readouterr().err.splitlines()
    assert printed[:2] == ["warning: careful", f"({50_001 - len(output)} lines omitted)"]
    assert printed[2:] == [f"line {each}" for each in range(50_001 - len(output), 50_000)]
