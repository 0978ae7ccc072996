"""The command line. verbs/ has one module per command family, and this package has their shared code.

`orchestr8 get` imports click and ssl, but not yaml or any daemon code, so that it starts in a tenth of a second
(tests/unit/cli/test_startup.py). For the same reason, its modules do not precompile regular expressions that are rarely
used.
"""
