"""The `upgrade` command, and root's part of upgrades and reboots."""
