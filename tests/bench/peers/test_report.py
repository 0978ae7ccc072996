"""Tests of the pure parts of the comparison with Swarm and Nomad: its table, its chart and its count of pages."""

from __future__ import annotations

from typing import Any
from xml.etree import ElementTree

import pytest

from tests.bench.figures import Figure, as_json
from tests.bench.page import PAGE, PEERS, filled
from tests.bench.peers.footprint import FILE_BACKED, PRESENT, count_pages
from tests.bench.peers.report import BAR_COLOURS, TEXT_COLOUR, draw_chart, format_table
from tests.bench.peers.rows import PROGRAM, ROWS

SVG = "{http://www.w3.org/2000/svg}"
FIGURES = [
    Figure("orchestr8: Start one container", "s", [0.4, 0.5, 0.9]),
    Figure("swarm: Start one container", "s", [0.25]),
    Figure("orchestr8: Load of 30: leader elections", "", [0], details={"seconds": 30.0}),
    Figure("swarm: Load of 30: leader elections", "", [0], details={"seconds": 30.0}),
]
RESULTS: dict[str, Any] = {
    "date": "2026-01-01T12:00:00+00:00",
    "commit": "0123456789abcdef",
    "program": PROGRAM,
    "machine": {"cores": 2, "processor": "EPYC"},
    "peers": ["orchestr8 1", "Docker Swarm 2"],
    "not_measured": {"swarm: fifty": "TooLate: `a | b`\nfailed", "nomad: install": "LabFailed: no cgroups"},
    "figures": [as_json(figure) for figure in FIGURES],
}


def find_cells(label: str) -> list[str]:
    (line,) = (line for line in format_table(RESULTS).splitlines() if line.startswith(f"| {label} |"))
    return [cell.strip() for cell in line.split("|")[2:-1]]


def test_the_winner_is_bold_also_if_it_is_a_peer() -> None:
    assert find_cells("Start one container")[:2] == ["0.50 s (0.40-0.90), 3", "**0.25 s**"]


def test_a_count_has_its_period_and_a_tie_has_no_winner() -> None:
    assert find_cells("Load of 30: leader elections in 30 s")[:2] == ["0", "0"]


def test_the_table_explains_each_missing_result() -> None:
    assert find_cells("Installation to first response")[2] == "failed: `LabFailed: no cgroups`"
    assert find_cells("Start 50 containers") == [
        "not run",
        "failed: `TooLate: 'a / b' failed`",
        "not run, because the installation failed",
    ]


def test_bars_are_proportional_to_the_medians() -> None:
    panels = {panel[0].text: panel for panel in ElementTree.fromstring(draw_chart(RESULTS)).iter(f"{SVG}g")}
    assert list(panels) == [row.label for row in ROWS]
    panel = panels["Start one container"]
    assert [float(bar.attrib["width"]) for bar in panel.iter(f"{SVG}rect")] == [140, 70, 0]
    assert [text.text for text in panel.iter(f"{SVG}text")][2::2] == ["0.50 s", "0.25 s", "not measured"]


@pytest.mark.parametrize("colour", [TEXT_COLOUR, *BAR_COLOURS.values()])
def test_the_chart_is_readable_on_white_and_on_black(colour: str) -> None:
    red, green, blue = (((value / 255 + 0.055) / 1.055) ** 2.4 for value in bytes.fromhex(colour[1:]))
    luminance = 0.2126 * red + 0.7152 * green + 0.0722 * blue  # WCAG 2
    assert min(1.05 / (luminance + 0.05), (luminance + 0.05) / 0.05) >= 4


def test_a_run_replaces_only_the_table_of_peers() -> None:
    before = PAGE.read_text()
    after = filled(before, RESULTS)
    assert format_table(RESULTS) in after
    assert PEERS.sub("", after) == PEERS.sub("", before)
    assert filled(after, RESULTS) == after


def test_a_page_counts_once_however_many_processes_map_it() -> None:
    exclusive = 1 << 56
    text, heap, swapped = PRESENT | FILE_BACKED | 7, PRESENT | 8, 1 << 62 | 9
    assert count_pages([text, text, text | exclusive, heap, swapped, 0]) == (2, 1)
