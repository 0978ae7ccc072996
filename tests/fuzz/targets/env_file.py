"""Parse an env file. Its variables must stay small, and survive being stored as an env file."""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.compose.variables import VariableUsage, format_env_file, parse_env_file
from tests.fuzz.target import Target

_SHELL = {f"SHELL_{number}": "a b" for number in range(100)}
_SEEDS = (
    b"A=1\nexport B = 'a\\'b' # note\nSHELL_1\n",
    b'A="a\\n\\$b ${SHELL_2:-${C+d}}"\r\nB: $A$A\nB=$B$B\n',
    b"A=%s\nB=$A$A$A$A$A$A$A$A\nC=a$B$B$B$B$B$B$B$B\n" % (b"a" * 100),
)


def run(data: bytes) -> None:
    for raw in (True, False):
        try:
            variables = parse_env_file(data.decode(errors="replace"), _SHELL, VariableUsage(), raw=raw)
        except ValueError as error:
            assert str(error).startswith("line ")
            continue
        assert sum(map(len, variables.values())) <= 10 * limits.MIB
        assert parse_env_file(format_env_file(variables), _SHELL, VariableUsage()) == variables


TARGET = Target(run, seeds=lambda: _SEEDS, max_bytes=limits.MIB, budget_seconds=4, words=(b"${A:-", b"export ", b"$A"))
