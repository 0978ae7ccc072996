"""A pattern that finds the port in the output of kubectl proxy."""

from __future__ import annotations

import re

PROXY = re.compile(r"Starting to serve on 127\.0\.0\.1:(\d+)")
