"""`compose up --from-docker`, which runs as root on the node (docs/development/design/from-docker.md).

Start reading at command.py. The decisions are in compose/from_docker/.
"""
