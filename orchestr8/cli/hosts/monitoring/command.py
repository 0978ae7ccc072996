"""The `monitoring` command, which prints the bundled Prometheus rules and Grafana dashboard."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from orchestr8.cli.hosts.monitoring import grafana
from orchestr8.cli.output import printing

_RULES_FILE = Path(__file__).with_name("alerts.yaml")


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
    printing.show_yaml(msgspec.yaml.decode(_RULES_FILE.read_text()))


@monitoring.command("grafana")
def grafana_() -> None:
    """Print the Grafana dashboard as JSON."""
    printing.show_json(grafana.dashboard())
