"""Keep objects as a folder of a git repository has them.

record.py says what a source is, route.py adds and removes them, and the leader (leader.py) reads each repository
(git.py) and applies what it finds (sync.py).
"""
