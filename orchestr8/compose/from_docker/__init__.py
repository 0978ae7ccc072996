"""The decisions of `compose up --from-docker`. Pure; cli/from_docker/ does the work."""
