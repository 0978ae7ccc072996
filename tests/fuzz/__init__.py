"""Coverage-guided fuzzing of our own parsers (`make fuzz`).

Each target gets ten minutes of CPU time, outside CI. Every input must give a result or a clear error within its
target's CPU budget.

    make fuzz ONLY=cel,yaml CPU_SECONDS=60
    make fuzz CPU_SECONDS=0                  # only replay the saved findings

The corpus and the findings are kept in `.tmp/fuzz/`. Turn each finding into a unit test. To add a target, write a
module in `tests/fuzz/targets/` and list it in `tests/fuzz/target.py`.
"""
