"""Keep cluster objects in sync with a directory of a git repository.

spec.py validates a source, record.py stores it, and route.py adds and removes sources. The leader (leader.py) fetches
each repository (reader.py, git.py), turns the commit into objects in a child process (rendering.py, render/), and
applies them (sync.py). A source that `deploy URL` has added starts a release for each commit instead (branches.py).
"""
