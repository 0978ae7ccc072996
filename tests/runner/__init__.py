"""The runner behind `make test-system`, `make test-changed`, `make test-all` and `.ci/run`.

A part is green while its inputs have the content with which it passed. inputs.py lists them: the areas of areas.py,
and the tests, helpers and documents that references.py finds. record.py keeps their digests in record.txt, so a result
needs no commit, and survives a rebase. The programs of the machine are not inputs.

A success is not recorded if the inputs changed meanwhile, or if only some of the tests ran. An interrupted part starts
again from its beginning. budget.py chooses the parts for CI.

Each run of `make test-all` draws a new `O8_SEED`, which sets the first seed of the simulations and the other random
tests, Hypothesis's examples, and the order of trio's tasks. Elsewhere, it is 0. A failure prints the command that
repeats it, and the part keeps that seed until it passes.

The system tests keep two cores busy, so only using less CPU time makes them faster. Each part's log ends with its 20
costliest tests and fixtures (tests/support/cpu_report.py).
"""
