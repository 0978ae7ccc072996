"""The CEL expressions that tests compare with Kubernetes."""

from __future__ import annotations

from pathlib import Path

EXPRESSIONS = [
    line for line in Path(__file__).with_name("expressions.txt").read_text().splitlines() if not line.startswith("#")
]
