"""Options for a `grep -r` of a node's state."""

# These files are mostly gigabytes of zeros. The search still enters every mounted volume.
SKIP_EMPTY_SPACE = ("--exclude=*.img", "--exclude=balloon", "--exclude=.reserve")
