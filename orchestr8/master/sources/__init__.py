"""Keep cluster objects in sync with a directory of a git repository.

record.py defines a source, and route.py adds and removes sources. The leader (leader.py) fetches each repository
(git.py) and applies its manifests (sync.py).
"""
