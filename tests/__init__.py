"""The test suite. docs/development/testing.md describes its tiers.

- A test fails if an error boundary catches an error, also in a simulation or in a lab's masters and workers. To inject
  one, use `Bug` from `tests/support/errors.py`, and accept it with `unexpected_errors.take()`.
- `autojump_clock` runs the work of threads inline, because a virtual clock would jump to a timeout while a thread
  works.
- Stop what you started, by PID and namespace name. Cluster tests fail if anything is left behind.
- To run code with the capabilities and system call filter of a unit in `systemd/`, use `call_restricted` or
  `restricted` from `tests/support/units/restrictions.py`. The lab's daemons do not have these restrictions.
- Mark a test that runs a third-party program with `@pytest.mark.program(NAME, EXTENT, WHAT)`, then regenerate the list
  of programs with `python -m tests.tools.known_programs`.
- Unit tests can start only Python, the programs in `.venv`, their own scripts, and the base programs that are listed
  in `tests/support/program_guard.py`.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
