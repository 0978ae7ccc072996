"""The `database` command, and the work behind `deploy --database`."""
