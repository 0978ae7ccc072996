"""The commands, one module per family. The table in main.py maps each command to its module."""
