"""The release of an application: one operation that builds, snapshots, runs a command, rolls out and checks.

`deploy` and the dashboard start it through route.py, and release.py is the procedure. The releases of orchestr8 itself
are in orchestr8/release/.
"""
