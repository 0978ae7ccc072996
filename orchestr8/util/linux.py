"""The check that separates the commands for a host from those that also run on macOS."""

import sys

from orchestr8.errors import ConfigError


def require_linux() -> None:
    if sys.platform != "linux":
        raise ConfigError("this command needs Linux: run it on a host, or use `orchestr8 cluster create` over SSH")
