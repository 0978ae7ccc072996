"""Convert the objects that earlier releases stored, so that the rest of the code knows one shape.

Each numbered module converts one shape, and table.py lists them. runner.py applies them to the stored objects after an
upgrade or a restore, and admission to the objects that arrive from an export or the history. See
docs/development/design/upgrades.md.
"""
