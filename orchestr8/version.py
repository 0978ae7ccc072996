"""Name this build. A build replaces this file (hatch_build.py)."""

VERSION = "0.1.1+source"
COMMIT = ""
