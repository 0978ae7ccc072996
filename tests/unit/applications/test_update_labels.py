"""Watchtower's labels."""

from __future__ import annotations

import pytest

from orchestr8.applications.update_labels import update_mode


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({}, "release"),
        ({"enable": "true", "monitor-only": "false", "no-pull": "0", "scope": "other"}, "release"),
        ({"enable": "False"}, "ignore"),
        ({"enable": "0", "monitor-only": "true"}, "ignore"),
        ({"no-pull": "true"}, "ignore"),
        ({"enable": "true", "monitor-only": "1"}, "monitor"),
    ],
)
def test_modes(labels, expected):
    assert update_mode({f"com.centurylinklabs.watchtower.{name}": text for name, text in labels.items()}) == expected
