"""The values of --sleep-after."""

from __future__ import annotations

import pytest

from orchestr8.api.workloads.sleep import sleep_seconds


@pytest.mark.parametrize(("text", "seconds"), [("0", 0), ("5s", 5), ("15m", 900), ("1h30m", 5400), ("2d", 172_800)])
def test_times(text, seconds):
    assert sleep_seconds(text) == seconds


@pytest.mark.parametrize("text", ["15", "4s", "-5m", "366d", "never", "15 m", "1e9s", "9" * 400 + "d"])
def test_anything_else_is_refused_with_an_example(text):
    with pytest.raises(ValueError, match="such as 15m, or 0 for never"):
        sleep_seconds(text)
