"""The subcommands of `orchestr8 volume`."""
