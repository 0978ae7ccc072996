"""The `deploy` command and its steps. Start reading at command.py."""
