"""Tests of translating a dump. integration/applications/databases/test_dumps.py imports real ones."""

from __future__ import annotations

from orchestr8.applications.databases.dump_text import translate_postgres_dump


def test_spaces_in_a_copy_statement_take_linear_time():
    statement = b"COPY a" + b" " * 500_000 + b"TO stdout;"
    assert statement.hex().encode() in next(translate_postgres_dump([statement], set()))
