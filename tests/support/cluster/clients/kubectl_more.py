"""Helpers that test_kubectl_more.py shares with other tests."""

from __future__ import annotations

import re

PROXY = re.compile(r"Starting to serve on 127\.0\.0\.1:(\d+)")
