"""CA rotation and certificate revocation without downtime (docs/development/design/ca-rotation.md).

record.py       the replicated record of the rotation and the revocations
rotation.py     decides the next step of a rotation
leader.py       polls the hosts and records that step
keeper.py       reconciles each master with the record
tls.py          a master's pki directory and TLS contexts
clients.py      which users and pods depend on which CA; a user's bindings
operations.py   the API endpoints behind `orchestr8 cert`
"""
