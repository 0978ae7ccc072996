"""The `monitoring` command, which prints the bundled Prometheus rules and Grafana dashboard."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from orchestr8.cli.display import output
from orchestr8.cli.monitoring import grafana

_RULES_FILE = Path(__file__).parents[1] / "monitoring" / "alerts.yaml"


@click.group(
    epilog="""\b
Examples:
  orchestr8 monitoring rules > orchestr8-rules.yaml      # Add this to rule_files in Prometheus
  orchestr8 monitoring grafana > orchestr8-grafana.json  # Import this in Grafana
"""
)
def monitoring() -> None:
    """Print Prometheus alert rules or a Grafana dashboard."""


@monitoring.command()
def rules() -> None:
    """Print the alert rules as a Prometheus rule file."""
    output.show_yaml(msgspec.yaml.decode(_RULES_FILE.read_text()))


@monitoring.command("grafana")
def grafana_() -> None:
    """Print the Grafana dashboard as JSON."""
    output.show_json(grafana.dashboard())
