"""The runner behind `make test-system`, `make test-changed` and `make test-all`."""
