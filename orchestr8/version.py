"""The version of this build. The build replaces this file (hatch_build.py)."""

VERSION = "0.4.0+source"
COMMIT = ""
DATE = ""
