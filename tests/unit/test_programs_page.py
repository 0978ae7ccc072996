"""Tests that the page of programs known to work matches the tests' markers."""

from __future__ import annotations

from tests.tools.known_programs import PAGE, text


def test_page_is_up_to_date() -> None:
    assert PAGE.read_text() == text(), "run `python -m tests.tools.known_programs`"
