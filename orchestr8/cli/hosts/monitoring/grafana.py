"""The Grafana dashboard, laid out from the panels in panels.yaml."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_COLUMNS = 24


class _Panel(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A panel. ``queries`` maps legends to queries. A stat turns red at ``bad_from`` and above."""

    title: str
    queries: dict[str, str]
    unit: str = "none"
    type: str = "timeseries"
    bad_from: int | None = None


def dashboard() -> dict[str, Any]:
    namespaces = {
        "name": "namespace",
        "type": "query",
        "datasource": _SOURCE,
        "query": "label_values(kube_namespace_created, namespace)",
        "refresh": 2,  # whenever the time range changes
        "multi": True,
        "includeAll": True,
        "allValue": ".+",
        "current": {"text": "All", "value": "$__all"},
    }
    return {
        "uid": "orchestr8",
        "title": "orchestr8",
        "schemaVersion": 39,
        "refresh": "1m",
        "time": {"from": "now-6h", "to": "now"},
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus"}, namespaces]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(_lay_out_panels(), 1)],
    }


def _lay_out_panels() -> Iterator[dict[str, Any]]:
    text = Path(__file__).with_name("panels.yaml").read_text()
    top = 0
    for title, lines in msgspec.yaml.decode(text, type=dict[str, list[list[_Panel]]]).items():
        yield {"type": "row", "title": title, "gridPos": {"x": 0, "y": top, "w": _COLUMNS, "h": 1}}
        top += 1
        for line in lines:
            width, height = _COLUMNS // len(line), 4 if line[0].type == "stat" else 8
            for column, panel in enumerate(line):
                yield {**_panel(panel), "gridPos": {"x": column * width, "y": top, "w": width, "h": height}}
            top += height


def _panel(panel: _Panel) -> dict[str, Any]:
    steps: list[dict[str, Any]] = [{"color": "green", "value": None}]
    if panel.bad_from is not None:
        steps.append({"color": "red", "value": panel.bad_from})
    defaults = {"unit": panel.unit, "min": 0, "thresholds": {"mode": "absolute", "steps": steps}}
    return {
        "type": panel.type,
        "title": panel.title,
        "datasource": _SOURCE,
        "fieldConfig": {"defaults": defaults, "overrides": []},
        "targets": [
            {"refId": chr(ord("A") + number), "expr": query, "legendFormat": legend, "instant": panel.type == "stat"}
            for number, (legend, query) in enumerate(panel.queries.items())
        ],
    }
