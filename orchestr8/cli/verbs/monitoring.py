"""Print what ships for Prometheus and Grafana, for `orchestr8 monitoring`."""

from __future__ import annotations

import click

from orchestr8.cli import output
from orchestr8.cli.monitoring import alerts, grafana


@click.group(
    epilog="""\b
Examples:
  orchestr8 monitoring rules > orchestr8-rules.yaml       for rule_files of Prometheus
  orchestr8 monitoring grafana > orchestr8-grafana.json   in Grafana: Dashboards, New, Import
"""
)
def monitoring() -> None:
    """Print alert rules for Prometheus, or a dashboard for Grafana."""


@monitoring.command()
def rules() -> None:
    """Print the alert rules, as a rule file of Prometheus."""
    output.show_yaml(alerts.RULES)


@monitoring.command("grafana")
def grafana_() -> None:
    """Print the dashboard, as JSON for Grafana."""
    output.show_json(grafana.dashboard())
