"""The Grafana dashboard. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_COLUMNS = 24
_CLAIM_LEGEND = "{{namespace}}/{{persistentvolumeclaim}}"
_NAMESPACE_FILTER = 'namespace=~"$namespace"'
_CONTAINER_FILTER = f'{{{_NAMESPACE_FILTER}, container!="", image!=""}}'
_RATE = "[$__rate_interval]"


class _Panel(NamedTuple):
    """A panel. ``queries`` maps legends to queries. A stat turns red at ``bad_from`` and above."""

    title: str
    unit: str
    queries: dict[str, str]
    type: str = "timeseries"
    bad_from: float | None = None


def _stat(title: str, query: str, unit: str = "none", bad_from: float | None = None) -> _Panel:
    return _Panel(title, unit, {title: query}, "stat", bad_from)


def _quantile(histogram: str, by: str, only: str = "") -> str:
    return f"histogram_quantile(0.99, sum by ({by}, le) (rate({histogram}_bucket{only}{_RATE})))"


def _share_of_node(used: str, resource: str) -> str:
    return f'sum by (node) ({used}) / max by (node) (kube_node_status_capacity{{resource="{resource}"}})'


def _by_claim(name: str, *labels: str) -> str:
    grouping = ", ".join(("namespace", "persistentvolumeclaim", *labels))
    return f"max by ({grouping}) (orchestr8_volume_{name}{{{_NAMESPACE_FILTER}}})"


_ROWS: dict[str, list[list[_Panel]]] = {
    "Cluster": [
        [
            _stat("Failures", 'max(orchestr8_problems{severity="failure"})', bad_from=1),
            _stat("Warnings", 'max(orchestr8_problems{severity="warning"})', bad_from=1),
            _stat("Masters with a quorum", "sum(orchestr8_has_quorum)"),
            _stat("Nodes ready", 'sum(max by (node) (kube_node_status_condition{condition="Ready", status="true"}))'),
            _stat("Pods running", 'sum(max by (uid) (kube_pod_status_phase{phase="Running"}))'),
            _stat("Latest backup age", "min(orchestr8_backup_age_seconds)", "s", 26 * 3600),
        ],
        [
            _Panel(
                "Problems",
                "none",
                {"{{reason}}: {{hurts}}": "max by (reason, hurts) (orchestr8_problem) or max(orchestr8_problems) == 0"},
            ),
            _Panel(
                "Node CPU",
                "percentunit",
                {"{{node}}": _share_of_node(f'rate(container_cpu_usage_seconds_total{{id="/"}}{_RATE})', "cpu")},
            ),
            _Panel(
                "Node memory",
                "percentunit",
                {"{{node}}": _share_of_node('container_memory_working_set_bytes{id="/"}', "memory")},
            ),
        ],
    ],
    "Applications": [
        [
            _Panel(
                "Top 10 pods by CPU (cores)",
                "none",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (rate(container_cpu_usage_seconds_total{_CONTAINER_FILTER}{_RATE})))"
                },
            ),
            _Panel(
                "Top 10 pods by memory",
                "bytes",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (container_memory_working_set_bytes{_CONTAINER_FILTER}))"
                },
            ),
            _Panel(
                "Network",
                "Bps",
                {
                    direction: f"sum(rate(container_network_{direction}_bytes_total{{{_NAMESPACE_FILTER}}}{_RATE}))"
                    for direction in ("receive", "transmit")
                },
            ),
        ],
        [
            _Panel(
                "Pods by phase",
                "none",
                {"{{phase}}": f"sum by (phase) (max by (uid, phase) (kube_pod_status_phase{{{_NAMESPACE_FILTER}}}))"},
            ),
            _Panel(
                "Restarts in the last hour",
                "none",
                {
                    "{{namespace}}/{{pod}}": "topk(10, sum by (namespace, pod)"
                    f" (increase(kube_pod_container_status_restarts_total{{{_NAMESPACE_FILTER}}}[1h])))"
                },
            ),
            _Panel(
                "Volume usage",
                "percentunit",
                {
                    "{{namespace}}/{{persistentvolumeclaim}}": "max by (namespace, persistentvolumeclaim)"
                    f" (kubelet_volume_stats_used_bytes{{{_NAMESPACE_FILTER}}} / kubelet_volume_stats_capacity_bytes)"
                },
            ),
        ],
    ],
    "Volume backups": [
        [
            _Panel(
                "Volumes by backup state",
                "none",
                {"{{state}}": f"count by (state) ({_by_claim('backup_state', 'state')})"},
            ),
            _Panel(
                "Oldest 10 backups (infinite if there is none)",
                "s",
                {_CLAIM_LEGEND: f"topk(10, {_by_claim('backup_age_seconds')} or {_by_claim('backup_state')} * Inf)"},
            ),
            _Panel(
                "Live copies and trial restores",
                "none",
                {
                    "live copies": f"sum({_by_claim('backup_live_copy')}) or vector(0)",
                    "trial restore passed": f"sum({_by_claim('verification_success')}) or vector(0)",
                    "trial restore failed": f"sum(1 - {_by_claim('verification_success')}) or vector(0)",
                },
            ),
        ],
    ],
    "Masters": [
        [
            _Panel("Requests", "reqps", {"{{code}}": f"sum by (code) (rate(apiserver_request_total{_RATE}))"}),
            _Panel("Request latency, p99", "s", {"{{verb}}": _quantile("apiserver_request_duration_seconds", "verb")}),
            _Panel("fsync, p99", "s", {"{{instance}}": _quantile("orchestr8_fsync_seconds", "instance")}),
        ],
        [
            _Panel(
                "CPU (cores)", "none", {"{{instance}}": f'rate(process_cpu_seconds_total{{job="apiserver"}}{_RATE})'}
            ),
            _Panel("Memory", "bytes", {"{{instance}}": 'process_resident_memory_bytes{job="apiserver"}'}),
            _Panel("Store size", "bytes", {"objects": "max(orchestr8_store_bytes)"}),
        ],
    ],
}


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
