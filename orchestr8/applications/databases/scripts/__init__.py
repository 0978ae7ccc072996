"""The long shell scripts of database pods that need no values from Python.

Their text becomes part of a pod's command, so even a new comment changes the pod: see m09_database_scripts.py.
"""

from pathlib import Path


def read_script(name: str) -> str:
    return Path(__file__).with_name(name).read_text()
