"""The time of everyday commands on a nearly empty application with PostgreSQL, on a cluster of one host.

    sudo .venv/bin/python -m tests.bench.everyday [--only releases] [--rounds 5]

The targets were set on a machine on which `run` plus `wait` for one pod took 0.43 s, and are scaled by that time here.
To add rows, write a module with a function like ``releases.measure``, and list it in ``__main__.py``.
"""
