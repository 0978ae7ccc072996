"""The command line.

Each command lies with its helpers in the package of its subject, as in `orchestr8 --help`: applications/, hosts/,
access/, data/ or objects/. They share options/, transport/ and output/. A package imports only from those that follow
it in this list, and main.py maps the commands to their modules.

`orchestr8 get` imports no daemon code, so that it starts in a tenth of a second (tests/unit/cli/test_startup.py). For
the same reason, its modules do not precompile regular expressions that are rarely used.
"""
