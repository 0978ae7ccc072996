"""The decisions of `compose up --from-docker`. Pure; cli/applications/compose/from_docker/ does the work."""
