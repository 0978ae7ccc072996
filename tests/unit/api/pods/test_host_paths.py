"""Tests of the directory prefixes that hostPath volumes are restricted to."""

from __future__ import annotations

import pytest

from orchestr8.api.pods.host_paths import covering_prefix


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/srv", "/srv"),
        ("//srv//a/./b/", "/srv"),
        ("/srvx", ""),
        ("/", ""),
        ("/var/log/pods", "/var/log"),
        ("/var/lib", ""),
        ("/srv/../etc", ""),
    ],
)
def test_paths_match_by_component_and_the_shortest_prefix_wins(path: str, expected: str) -> None:
    assert covering_prefix(path, ("/srv/deeper", "/srv/", "/var/log")) == expected


def test_the_root_covers_everything() -> None:
    assert covering_prefix("/etc", ("/",)) == "/"
