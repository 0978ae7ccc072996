"""The table and the chart of the comparison, generated from a run's results. Pure."""

from __future__ import annotations

import html
from collections.abc import Mapping
from typing import Any

from tests.bench.figures import spread
from tests.bench.peers.rows import ROWS, SYSTEMS, Row, qualify

# The chart has no background, so each colour has a contrast of at least 4:1 with both white and black.
TEXT_COLOUR = "#787878"
BAR_COLOURS = {"orchestr8": "#2f78d6", "swarm": "#b8651b", "nomad": "#2a8a62"}
_COLUMNS, _PANEL_WIDTH, _PANEL_HEIGHT, _HEADER_HEIGHT = 3, 290, 96, 30
_NAME_WIDTH, _BAR_WIDTH, _LINE_HEIGHT = 70, 140, 19
_LONGEST_REASON = 200


def format_table(results: Mapping[str, Any]) -> str:
    """Return the versions, the Markdown table, and the reason for each missing result."""
    lines = [
        f"The systems were {'; '.join(results['peers'])}. Lower is better, and the best result of a row is bold.",
        "",
        f"| measurement | {' | '.join(SYSTEMS.values())} |",
        "|---" * (len(SYSTEMS) + 1) + "|",
    ]
    for row in ROWS:
        figures = _find_figures(results, row)
        medians = [figure["median"] for figure in figures.values()]
        cells = []
        for system in SYSTEMS:
            if system in figures:
                text = _format_values(figures[system]["values"], row)
                is_best = figures[system]["median"] == min(medians) < max(medians)
                cells.append(f"**{text}**" if is_best else text)
            else:
                cells.append(_explain_absence(results, system, row))
        lines.append(f"| {_label(row, figures)} | {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def draw_chart(results: Mapping[str, Any]) -> str:
    """Return an SVG image with one bar chart for each row. Each has its own linear scale, which starts at zero."""
    width, height = _COLUMNS * _PANEL_WIDTH, _HEADER_HEIGHT + -(-len(ROWS) // _COLUMNS) * _PANEL_HEIGHT
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
        f' role="img" font-family="system-ui, sans-serif" font-size="13" fill="{TEXT_COLOUR}">',
        "<title>orchestr8, Docker Swarm and Nomad, measured in one run</title>",
        '<text y="15">Medians of one run. Shorter bars are better, and each chart has its own scale.</text>',
    ]
    for number, row in enumerate(ROWS):
        down, across = divmod(number, _COLUMNS)
        position = f"translate({across * _PANEL_WIDTH} {_HEADER_HEIGHT + down * _PANEL_HEIGHT})"
        elements += [f'<g transform="{position}">', *_draw_panel(row, _find_figures(results, row)), "</g>"]
    return "\n".join([*elements, "</svg>\n"])


def _draw_panel(row: Row, figures: Mapping[str, Any]) -> list[str]:
    longest = max((figure["median"] for figure in figures.values()), default=0) or 1
    elements = [f'<text y="15" font-weight="600">{html.escape(row.label)}</text>']
    for line, (system, name) in enumerate(SYSTEMS.items(), start=1):
        y, length, text = 16 + line * _LINE_HEIGHT, 0.0, "not measured"
        if system in figures:
            median = figures[system]["median"]
            length, text = _BAR_WIDTH * median / longest, _format_values([median], row)
        elements += [
            f'<text y="{y}">{name}</text>',
            f'<rect x="{_NAME_WIDTH}" y="{y - 11}" width="{length:.1f}" height="13" fill="{BAR_COLOURS[system]}"/>',
            f'<text x="{_NAME_WIDTH + length + 5:.1f}" y="{y}">{text}</text>',
        ]
    return elements


def _find_figures(results: Mapping[str, Any], row: Row) -> dict[str, Any]:
    by_name = {figure["name"]: figure for figure in results["figures"]}
    return {system: by_name[name] for system in SYSTEMS if (name := qualify(system, row.label)) in by_name}


def _label(row: Row, figures: Mapping[str, Any]) -> str:
    """Return the row's label. A count is meaningless without its period."""
    seconds = next((figure["details"].get("seconds") for figure in figures.values()), None)
    return f"{row.label} in {seconds:g} s" if seconds else row.label


def _format_values(values: list[float], row: Row) -> str:
    return spread(values, row.unit) if row.unit else f"{values[0]:g}"


def _explain_absence(results: Mapping[str, Any], system: str, row: Row) -> str:
    failed = results["not_measured"]
    if reason := failed.get(qualify(system, row.part)) or failed.get(system):
        # The reason can quote a program's output, which must not end the cell or become markup.
        text = " ".join(reason.replace("`", "'").replace("|", "/").split())
        return f"failed: `{text[:_LONGEST_REASON]}`"
    return "not run, because the installation failed" if qualify(system, "install") in failed else "not run"
