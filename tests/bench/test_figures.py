"""Tests of benchmark figures: targets, ratios, and the JSON and table output."""

from __future__ import annotations

import pytest

from tests.bench.figures import Figure, Series, as_json, table


@pytest.mark.parametrize(
    ("figure", "met"),
    [
        (Figure("a", "s", [0.1, 0.3, 9.0], target=0.4), True),  # the median ignores one bad repetition
        (Figure("a", "s", [0.5, 0.3, 0.5], target=0.4), False),
        (Figure("a", "MB", [40.0, 71.0], target=70, judged="max"), False),  # each process must meet it
        (Figure("a", "/s", [2_000.0], target=2_468, at_least=True), False),
        (Figure("a", "/s", [2_500.0], target=2_468, at_least=True), True),
        (Figure("a", "s", [1.0]), None),
    ],
)
def test_target_is_compared_with_the_median_or_maximum(figure: Figure, met: bool | None) -> None:
    assert figure.met is met


def test_json_contains_all_values_and_comparisons() -> None:
    figure = Figure("a", "s", [0.25, 0.75, 0.5], target=1, beside=[Series("bare", [0.125])])
    document = as_json(figure)
    assert (document["median"], document["min"], document["max"], document["repetitions"]) == (0.5, 0.25, 0.75, 3)
    assert document["values"] == [0.25, 0.75, 0.5]
    assert (document["target_is"], document["met"]) == ("at most", True)
    assert document["beside"] == [
        {"label": "bare", "repetitions": 1, "median": 0.125, "min": 0.125, "max": 0.125, "values": [0.125]}
    ]


@pytest.mark.parametrize(
    ("ours", "theirs", "ratio"),
    [
        ([1.0, 4.0, 1.0], [2.0, 8.0, 1.0], 0.5),  # alternating rounds: background load slows both
        ([1.0, 2.0, 3.0], [4.0], 0.5),
    ],
)
def test_ratio_divides_our_result_by_the_peer_result(ours: list[float], theirs: list[float], ratio: float) -> None:
    figure = Figure("a", "ms", ours, peer=Series("peer", theirs))
    assert (figure.ratio, as_json(figure)["ratio"]) == (ratio, ratio)
    assert "0.50" in table([figure]).splitlines()[1]


def test_table_prefers_measured_comparisons_to_published_ones() -> None:
    figures = [
        Figure("a", "s", [0.2], target=0.1, beside=[Series("bare", [0.1])], published="peer 5 s"),
        Figure("b", "/s", [1_234.0], published="peer 5/s"),
    ]
    _, first, second = table(figures).splitlines()
    assert "NO" in first and "bare 0.10 s" in first and "peer" not in first
    assert "1,234 /s" in second and second.endswith("peer 5/s")
