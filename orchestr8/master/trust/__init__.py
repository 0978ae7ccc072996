"""CA rotation and certificate revocation without downtime (docs/development/design/identity.md).

rotation.py decides the next step, the leader records it (leader.py), and each master follows the record (keeper.py).
"""
