"""Define the dashboard for Grafana. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_COLUMNS = 24
_CHOSEN = 'namespace=~"$namespace"'
_OF_CONTAINERS = f'{{{_CHOSEN}, container!="", image!=""}}'
_RATE = "[$__rate_interval]"


class _Panel(NamedTuple):
    """Describes a panel. ``queries`` are by their legend. A figure turns red from ``bad_from`` on."""

    title: str
    unit: str
    queries: dict[str, str]
    type: str = "timeseries"
    bad_from: float | None = None


def _figure(title: str, query: str, unit: str = "none", bad_from: float | None = None) -> _Panel:
    return _Panel(title, unit, {title: query}, "stat", bad_from)


def _quantile(histogram: str, by: str, only: str = "") -> str:
    return f"histogram_quantile(0.99, sum by ({by}, le) (rate({histogram}_bucket{only}{_RATE})))"


def _share_of_node(used: str, resource: str) -> str:
    return f'sum by (node) ({used}) / max by (node) (kube_node_status_capacity{{resource="{resource}"}})'


_ROWS: dict[str, list[list[_Panel]]] = {
    "Cluster": [
        [
            _figure("Failures", 'max(orchestr8_problems{severity="failure"})', bad_from=1),
            _figure("Warnings", 'max(orchestr8_problems{severity="warning"})', bad_from=1),
            _figure("Masters with a quorum", "sum(orchestr8_has_quorum)"),
            _figure("Nodes ready", 'sum(max by (node) (kube_node_status_condition{condition="Ready", status="true"}))'),
            _figure("Pods running", 'sum(max by (uid) (kube_pod_status_phase{phase="Running"}))'),
            _figure("Newest backup", "min(orchestr8_backup_age_seconds)", "s", 26 * 3600),
        ],
        [
            _Panel(
                "Problems",
                "none",
                {"{{reason}}: {{hurts}}": "max by (reason, hurts) (orchestr8_problem) or max(orchestr8_problems) == 0"},
            ),
            _Panel(
                "CPU of nodes",
                "percentunit",
                {"{{node}}": _share_of_node(f'rate(container_cpu_usage_seconds_total{{id="/"}}{_RATE})', "cpu")},
            ),
            _Panel(
                "Memory of nodes",
                "percentunit",
                {"{{node}}": _share_of_node('container_memory_working_set_bytes{id="/"}', "memory")},
            ),
        ],
    ],
    "Applications": [
        [
            _Panel(
                "CPU of the ten busiest pods, in cores",
                "none",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (rate(container_cpu_usage_seconds_total{_OF_CONTAINERS}{_RATE})))"
                },
            ),
            _Panel(
                "Memory of the ten largest pods",
                "bytes",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (container_memory_working_set_bytes{_OF_CONTAINERS}))"
                },
            ),
            _Panel(
                "Network",
                "Bps",
                {
                    way: f"sum(rate(container_network_{way}_bytes_total{{{_CHOSEN}}}{_RATE}))"
                    for way in ("receive", "transmit")
                },
            ),
        ],
        [
            _Panel(
                "Pods by phase",
                "none",
                {"{{phase}}": f"sum by (phase) (max by (uid, phase) (kube_pod_status_phase{{{_CHOSEN}}}))"},
            ),
            _Panel(
                "Restarts within an hour",
                "none",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (increase(kube_pod_container_status_restarts_total{{{_CHOSEN}}}[1h])))"
                },
            ),
            _Panel(
                "Disks of claims, used",
                "percentunit",
                {
                    "{{namespace}}/{{persistentvolumeclaim}}": "max by (namespace, persistentvolumeclaim)"
                    f" (kubelet_volume_stats_used_bytes{{{_CHOSEN}}} / kubelet_volume_stats_capacity_bytes)"
                },
            ),
        ],
    ],
    "Masters": [
        [
            _Panel("Requests", "reqps", {"{{code}}": f"sum by (code) (rate(apiserver_request_total{_RATE}))"}),
            _Panel("Time of requests, p99", "s", {"{{verb}}": _quantile("apiserver_request_duration_seconds", "verb")}),
            _Panel("fsync, p99", "s", {"{{instance}}": _quantile("orchestr8_fsync_seconds", "instance")}),
        ],
        [
            _Panel(
                "CPU, in cores", "none", {"{{instance}}": f'rate(process_cpu_seconds_total{{job="apiserver"}}{_RATE})'}
            ),
            _Panel("Memory", "bytes", {"{{instance}}": 'process_resident_memory_bytes{job="apiserver"}'}),
            _Panel("Size of the store", "bytes", {"objects": "max(orchestr8_store_bytes)"}),
        ],
    ],
}


def dashboard() -> dict[str, Any]:
    namespaces = {
        "name": "namespace",
        "type": "query",
        "datasource": _SOURCE,
        "query": "label_values(kube_namespace_created, namespace)",
        "refresh": 2,  # with each change of the time range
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
        "panels": [{"id": number, **panel} for number, panel in enumerate(_laid_out(), 1)],
    }


def _laid_out() -> Iterator[dict[str, Any]]:
    top = 0
    for title, lines in _ROWS.items():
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
