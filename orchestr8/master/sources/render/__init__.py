"""The child process that turns one fetched commit into objects. Start at __main__.py.

Users control a repository's content, so the master never parses it. The child has limits on time and memory, and runs
Kustomize and Helm in a sandbox.
"""
