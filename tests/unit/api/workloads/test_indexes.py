"""Tests of the index list format used in a Job's status and success policy."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.workloads.indexes import Indexes

SETS = st.frozensets(st.integers(0, 40))


@pytest.mark.parametrize(
    ("numbers", "text"), [((), ""), ((1,), "1"), ((7, 1, 4, 3, 5), "1,3-5,7"), ((0, 1, 5, 6), "0,1,5,6")]
)
def test_three_in_a_row_are_written_as_a_range(numbers: tuple[int, ...], text: str) -> None:
    assert str(Indexes.of(numbers)) == text


@given(SETS, SETS, st.integers(0, 45))
def test_indexes_behave_like_a_set(some: frozenset[int], more: frozenset[int], bound: int) -> None:
    indexes = Indexes.of(some)
    assert Indexes.parse(str(indexes)) == indexes
    assert len(indexes) == len(some)
    assert {number for number in range(50) if number in indexes} == some
    assert indexes | Indexes.of(more) == Indexes.of(some | more)
    assert indexes.below(bound) == Indexes.of(number for number in some if number < bound)
    assert list(indexes.missing(bound)) == [number for number in range(bound) if number not in some]


@pytest.mark.parametrize("text", ["a", "1,", "-1", "01", "3-2", "2-2", "1,1", "4,2", "1-5,3"])
def test_invalid_index_list_is_rejected(text: str) -> None:
    with pytest.raises(ValueError):
        Indexes.parse(text)


def test_lenient_parsing_skips_invalid_entries() -> None:
    assert Indexes.parse_leniently("5-7,web,0,3-2") == Indexes.of((0, 5, 6, 7))
    assert Indexes.parse_leniently(None) == Indexes()
