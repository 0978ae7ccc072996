"""Rotate the cluster's CA and revoke certificates while everything runs (docs/development/design/ca-rotation.md).

record.py       what the cluster's state holds of both
rotation.py     the next step of a rotation
leader.py       asks the hosts, and writes that step
keeper.py       every master follows the record
tls.py          a master's key folder and TLS contexts
clients.py      which people and pods depend on which CA; a person's bindings
operations.py   what `orchestr8 cert` asks of the API
"""
