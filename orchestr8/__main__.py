"""Start the command line, for ``orchestr8`` and for ``python -m orchestr8``."""

from __future__ import annotations

import gc
import sys

# A command loads its code and ends: collecting meanwhile is a tenth of its time. Daemons set a threshold of their own.
gc.set_threshold(100_000)
# structlog and podman load rich wherever it is installed. Nothing here uses it, and it takes megabytes.
sys.modules.setdefault("rich", None)  # type: ignore[arg-type]

from orchestr8.cli.main import run as main  # noqa: E402

if __name__ == "__main__":
    main()
