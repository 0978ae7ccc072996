"""Time every command and dashboard page, and list the slowest first: ``make bench ONLY=everything``.

Everything runs once on the quick fleet, and once more after ``filler.py`` has multiplied its applications, data,
history and log lines by ten. A time includes the start of Python, and a page is a first visit with its login. A command
that fails is reported as not measured. ``COMMANDS='logs,volume move,pages'`` runs only the scenarios with those
commands.

To time a new command, add it to a scenario in ``scenarios.py``.
"""
