"""Tests that the page of programs known to work matches the tests' markers."""

from __future__ import annotations

from tests.tools.known_programs import PAGE, text


def test_the_page_is_what_would_be_written_today() -> None:
    assert PAGE.read_text() == text(), "run `python -m tests.tools.known_programs`"
