"""Tests of the decisions about the versions of a repository's files."""

from __future__ import annotations

import datetime as dt

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.backup.versions import history as files
from orchestr8.backup.versions.history import FileVersion, Inventory

PACK, SNAPSHOT = f"data/aa/{'a' * 64}", f"snapshots/{'b' * 64}"


def day(number):
    return dt.datetime(2030, 1, 1, tzinfo=dt.UTC) + dt.timedelta(days=number)


def history(text, name=PACK):
    """Each character is a day: a letter uploads these contents, x adds a delete marker, and a dot does nothing."""
    return [
        FileVersion(name, str(n), day(n), each, is_marker=each == "x") for n, each in enumerate(text) if each != "."
    ]


@given(st.text("abx.", max_size=12).filter(lambda text: text.strip(".")), st.integers(0, 13), st.integers(0, 13))
def test_removing_expired_versions_changes_no_time_after_the_cutoff(text, cutoff, later):
    whole, at = history(text), day(cutoff + later)
    rest = [each for each in whole if each not in files.expired(whole, day(cutoff))]
    assert files.version_at(rest, at, None) == files.version_at(whole, at, None)


@pytest.mark.parametrize(("text", "ids"), [("a", ""), ("a.x", "02"), ("a....x", ""), ("x", "0"), ("abx.a", "012")])
def test_expired_versions_go_with_their_markers(text, ids):
    assert "".join(each.id for each in files.expired(history(text), day(5))) == ids


@pytest.mark.parametrize(
    ("text", "name", "is_listed", "expected"),
    [
        ("a....bx", PACK, True, "0"),
        ("a", PACK, False, None),  # it was pruned long ago, and its marker removed
        ("...a", PACK, False, "3"),
        ("a..x", PACK, True, "0"),  # a snapshot without its marker may need it
        ("a..x", SNAPSHOT, True, None),
        (".....a", SNAPSHOT, False, None),
    ],
)
def test_the_version_at_a_time_follows_the_inventory(text, name, is_listed, expected):
    inventory = Inventory(day(2), frozenset([files.inventory_entry(name)] * is_listed))
    found = files.version_at(history(text, name), day(5), inventory)
    assert (found and found.id) == expected


@pytest.mark.parametrize(
    ("text", "name", "expected"),
    [("aax", PACK, None), ("a.bx", PACK, 2), ("abxa", PACK, None), ("a.xb", "config", 2), ("axa.x", "config", 4)],
)
def test_damage_is_a_change_that_restic_never_makes(text, name, expected):
    assert files.first_damage([history(text, name)]) == (expected and day(expected))
