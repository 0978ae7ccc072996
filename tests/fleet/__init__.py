"""Eight real applications, from their published packages, on one real cluster.

An operator who knows only the guides takes them through the steps in ``steps.py``. Meanwhile a client writes rows and
files through each application's own HTTP interface. After each step, every application is compared with the client's
record (``record.py``), and the cluster's reports with the applications (``reports.py``).

- To add a step, write a function in ``steps.py`` and list it in ``STEPS``. A step that may lose data says so with
  ``allow_loss``, next to the guide's sentence that permits it.
- To add an application, subclass ``Template`` or ``Application`` in a module of ``applications/``, list it in that
  package, and add a step that rewinds it.
- To try something by hand, run ``make whole-fleet-packages`` and then
  ``python -m tests.fleet [--applications NAME,...] [STEP ...]``.
"""
