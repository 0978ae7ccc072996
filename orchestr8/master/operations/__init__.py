"""Long work that the leader drives to its end, whichever client, master or worker fails meanwhile.

runner.py runs jobs, which their sources derive from the stored state. One source is the Operations that users request
(requested.py). The jobs of the others can show themselves as Operations (automatic.py). Features supply the sources
and the types of operations, so this package knows nothing about their work.
"""
