"""Entry point of ``orchestr8`` and ``python -m orchestr8``."""

from __future__ import annotations

import gc
import sys

# A command mostly imports code and exits, and garbage collection would take a tenth of that time. Daemons set their own
# threshold.
gc.set_threshold(100_000)
# structlog imports these if they are installed. We do not use them, and they cost megabytes of memory.
for _unused in ("greenlet", "rich"):
    sys.modules.setdefault(_unused, None)  # type: ignore[arg-type]

from orchestr8.cli.main import run as main  # noqa: E402

if __name__ == "__main__":
    main()
