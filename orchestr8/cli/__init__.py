"""Provide the command line: one module for each family of verbs in verbs/, and here what they share.

`orchestr8 get` imports click and ssl, but neither yaml nor anything of the daemons: a command that a person waits for
starts in a tenth of a second (tests/unit/cli/test_startup.py). For the same reason its modules leave patterns that it
seldom needs uncompiled.
"""
