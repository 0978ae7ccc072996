"""Tests of level detection and search in log lines of common formats."""

from __future__ import annotations

import pytest

from orchestr8 import limits
from orchestr8.api.pods.log_lines import LineReader, LogSearch, level_of

STAMP = b"2026-01-01T01:00:00.000000001+01:00 "


def reader(**search):
    return LineReader(LogSearch(namespace="", namespace_uid="", **search), "p", "c", None)


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ('{"level":"warn","msg":"no ERROR"}', "warn"),
        ('{"level":50,"msg":"pino"}', "error"),
        ('{"severity": "DEBUG"}', "debug"),
        ("ts=1 level=info msg=error", "info"),
        ("E0102 03:04:05.678 1 main.go:1] klog", "error"),
        ("2026/01/02 03:04:05 [warn] 1#1: nginx", "warn"),
        ("2026-01-02 03:04:05 UTC [7] FATAL:  postgres", "error"),
        ("WARNING:root:python", "warn"),
        ("panic: go", "error"),
        ("\x1b[31mERROR\x1b[0m in colour", "error"),
        ("GET /error.html 200", ""),
        ("TERRORS", ""),
        ("[\u0131nfo] \u017fevere: letters that only look alike", ""),
    ],
)
def test_first_level_in_a_line_wins(text, level):
    assert level_of(text.encode()) == level


def test_a_stack_trace_has_the_level_of_its_first_line():
    text = b"".join(STAMP + line + b"\n" for line in (b"ERROR boom", b"\tat Main", b"plain", b"  more"))
    assert [line.text for line in reader(level="error").feed(text)] == [b"ERROR boom", b"\tat Main"]


def test_search_ignores_case_colours_and_chunk_boundaries():
    text = STAMP + "GRO\x1b[1mSSE \u00c4\r\n".encode() + STAMP + b"other\n" + STAMP + "gro\u00dfe \u00e4".encode()
    for cut in range(len(text)):
        each = reader(match="grosse \u00e4")
        lines = each.feed(text[:cut]) + each.feed(text[cut:]) + each.flush()
        assert [line.text.decode() for line in lines] == ["GRO\x1b[1mSSE \u00c4\r", "gro\u00dfe \u00e4"]
        assert {line.at for line in lines} == {1_767_225_600.0}


def test_unterminated_line_is_emitted_in_parts():
    each, piece = reader(), b"x y" * 20_000
    lines = each.feed(STAMP) + [line for _ in range(40) for line in each.feed(piece)] + each.flush()
    assert b"".join(line.text for line in lines) == piece * 40
    assert max(len(line.text) for line in lines) <= limits.LOG_LINE_BYTES + len(piece)
