"""Run every fault test at full length, and report the measurements as JSON.

``python -m tests.cluster.faults --report FILE`` writes one object per fault (load.Result) to FILE and prints them as a
table. It exits with pytest's exit code.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.faults.load import REPORT

_HEAD = "| fault | longest gap s | p99 s | healed s | leader changes | acknowledged | unknown |"


def table(rows: list[dict[str, Any]]) -> str:
    fields = ("row", "gap_seconds", "p99_seconds", "healed_seconds", "changes", "acknowledged", "unknown")
    shown = [{**row, "changes": len(row["changes"])} for row in rows]
    return "\n".join(
        [
            _HEAD,
            "|---|---|---|---|---|---|---|",
            *("| " + " | ".join(str(row[field]) for field in fields) + " |" for row in shown),
        ]
    )


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] != "--report":
        raise SystemExit(__doc__)
    target = Path(sys.argv[2])
    lines = target.with_suffix(".lines")
    lines.write_bytes(b"")
    os.environ[REPORT] = str(lines.absolute())
    code = pytest.main(["-q", str(Path(__file__).parent)])
    records = [json.loads(line) for line in lines.read_text().splitlines()]
    target.write_text(json.dumps(records, indent=1) + "\n")
    lines.unlink()
    print(table(records))
    raise SystemExit(code)
