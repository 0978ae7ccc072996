"""The runner behind `make test-system`, `make test-changed` and `make test-all`.

`make test-all` keeps each part's result, commit and seed in `.tmp/results/test-all/`. A run takes the parts that are
not green on the current commit, the stalest first; an interrupted part starts again from its beginning. If all are
green, it runs them all again. Use a separate clone if you want to keep working, because a result with uncommitted
changes is recorded as `COMMIT+changes` and never counts as green.

Each run draws a new `O8_SEED`, which sets the first seed of the simulations and the other random tests, Hypothesis's
examples, and the order of trio's tasks. Elsewhere, it is 0. A failure prints the command that repeats it, and the part
keeps that seed until it passes.

The system tests keep two cores busy, so only using less CPU time makes them faster. Each part's log ends with its 20
costliest tests and fixtures (tests/support/cpu_report.py).
"""
