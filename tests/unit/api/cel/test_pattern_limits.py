"""Tests of the limit on the work of regular expressions."""

from __future__ import annotations

import pytest

from orchestr8 import limits
from orchestr8.api.cel.engine import EvaluationFailed, PatternMatcher, compile_expression
from orchestr8.api.cel.library.pattern_width import pattern_width
from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.schema_validation import SchemaChecker
from orchestr8.api.validation.field_errors import FieldErrors

WIDE = "[ab]*a[ab]{999}c"


@pytest.mark.parametrize(
    ("pattern", "width"),
    [
        (WIDE, 1002),
        ("(?:a(b|c){10}){2,30}", 630),
        ("(?P<name>ab){5,}", 10),
        ("(abc)(?i){10}", 30),
        (r"(abc)\Q\E{10}", 30),
        (r"(a[)]\)\Q)\E){10}", 40),
        (r"([])][[:alpha:])]){10}", 20),
        (r"\x{100}{10}\pL\p{Greek}", 26),
        ("a{,9}", 5),
    ],
)
def test_width_counts_the_characters_after_expanding_repetitions(pattern, width):
    assert pattern_width(pattern) == width


@pytest.mark.parametrize("function", ["matches", "find", "findAll"])
def test_wide_pattern_is_not_searched_in_a_long_string(function):
    expression = compile_expression(f"self.{function}('{WIDE}')", ("self",))
    assert expression.evaluate({"self": "a" * 1_000 + "c"})
    with pytest.raises(EvaluationFailed, match="search limit of 100462 bytes"):
        expression.evaluate({"self": "a" * 200_000})


@pytest.mark.parametrize(
    "pattern",
    [
        r"^[\pL\pN\s]*$",
        r"^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$",
        r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
        "[0-9a-f]{64}",
    ],
)
def test_ordinary_pattern_is_searched_in_the_longest_string(pattern):
    assert PatternMatcher()(pattern, "a" * limits.OBJECT_BYTES)


def test_find_all_checks_the_cpu_time_after_every_search():
    checks = []
    found = compile_expression("self.findAll('a.*c|a')", ("self",)).evaluate(
        {"self": "a" * 100}, lambda: checks.append(1)
    )
    assert len(checks) >= len(found) == 100


def test_cpu_time_is_checked_once_the_searches_of_an_object_add_up_to_the_limit():
    checks = []
    matches = PatternMatcher(lambda: checks.append(1))
    for _ in range(5):
        matches(WIDE, "x" * 40_000)
    assert len(checks) == 3


@pytest.mark.parametrize("schema", [JSONSchemaProps(pattern=WIDE), JSONSchemaProps(not_=JSONSchemaProps(pattern=WIDE))])
def test_string_that_is_too_long_for_a_schema_pattern_is_rejected_unless_unchanged(schema):
    errors, text = FieldErrors(), "a" * 200_000
    SchemaChecker(errors, PatternMatcher()).check(schema, text, "spec.text", text)
    assert not errors.causes
    SchemaChecker(errors, PatternMatcher()).check(schema, text, "spec.text")
    assert "search limit" in errors.causes[0].message
