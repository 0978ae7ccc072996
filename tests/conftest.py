"""Configure every level: no example of a property fails for being slow, and each failure prints how to repeat it.

Programs under test can be interrupted, also when the tests run as a job in a shell's background, which ignores SIGINT.
"""

from __future__ import annotations

import signal

from hypothesis import HealthCheck, settings

settings.register_profile(
    "orchestr8",
    deadline=None,
    derandomize=True,  # each run tries the same examples: what is green stays green until the code changes
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("orchestr8")

signal.signal(signal.SIGINT, signal.default_int_handler)
