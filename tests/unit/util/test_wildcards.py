"""Tests of patterns in which only * is special."""

import fnmatch
import itertools

from orchestr8.util.wildcards import matches_wildcard


def words(letters, longest):
    return ["".join(each) for length in range(longest + 1) for each in itertools.product(letters, repeat=length)]


def test_all_short_patterns_agree_with_fnmatch():
    for text, pattern in itertools.product(words("ab", 5), words("ab*", 5)):
        assert matches_wildcard(text, pattern) == fnmatch.fnmatchcase(text, pattern), (text, pattern)
