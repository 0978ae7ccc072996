"""Tests of discarding metadata, in a process of their own because it affects all loaded code."""

import subprocess
import sys

SCRIPT = '''
from orchestr8.util.code_metadata import discard_code_metadata
class Model:
    """A description."""
    size: int
    def name(self, suffix: str = "b") -> str:
        """Some prose."""
        return "a" + suffix
discard_code_metadata()
assert (Model.__doc__, Model.__annotations__, Model().name()) == ("A description.", {"size": int}, "ab")
assert (Model.name.__doc__, Model.name.__annotations__) == ("", {})
assert "Some prose." not in Model.name.__code__.co_consts
'''


def test_functions_lose_their_metadata_and_classes_keep_theirs() -> None:
    subprocess.run([sys.executable, "-c", SCRIPT], check=True)
