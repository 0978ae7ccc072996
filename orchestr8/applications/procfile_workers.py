"""Distinguish a Procfile's workers from its one-off commands. Pure.

Heroku and Dokku start only `web` until another process is scaled, so Procfiles also hold commands such as `seed`.
Running a command to see whether it ends could destroy data. A process is therefore a worker only if its name or its
command shows that it is.
"""

from __future__ import annotations

import posixpath
import re

_ROLES = {"worker", "workers", "consumer", "scheduler", "daemon", "listener", "bot"}
_NAMES = {"background", "beat", "celery", "celerybeat", "clock", "cron", "jobs", "mail", "mailer", "queue", "sidekiq"}
# A command runs until it is stopped if it has all the words of a row. A word's directory and extension do not count.
_ENDLESS_COMMANDS = (
    *("celery worker", "celery beat", "celery flower", "rq worker", "rq worker-pool", "rqworker", "rqscheduler"),
    *("dramatiq", "rundramatiq", "huey_consumer", "run_huey", "qcluster", "process_tasks", "db_worker", "runworker"),
    *("arq", "taskiq worker", "taskiq scheduler", "procrastinate worker", "faststream run", "runapscheduler"),
    *("sidekiq", "shoryuken", "clockwork", "good_job start", "jobs:work", "resque:work", "solid_queue:start"),
    *("queue:work", "queue:listen", "schedule:work", "artisan horizon", "messenger:consume"),
    *("graphile-worker", "supercronic", "crond", "while true", "while :", "while sleep", "tail -f"),
    *("sleep inf", "sleep infinity"),
)
_RUNNERS = {"python", "python3", "node", "tsx", "npm", "pnpm", "yarn"}  # of a script that is named after its role
_ENDING_OPTIONS = {"--burst", "--once", "--stop-when-empty", "--help", "--version"}
_ONE_OFF_WORDS = {
    *("backfill", "check", "clear", "console", "drop", "flush", "init", "inspect", "kill", "loaddata", "migrate"),
    *("purge", "reset", "restart", "seed", "setup", "shell", "stop", "test"),
}


def is_worker(process: str, command: str) -> bool:
    """``process`` is a name from read_procfile."""
    name = process.split("-")
    if name[1:] and name[-1] == "worker":  # the way to ask for any command
        return True
    # A worker may prepare itself with one-off commands, so only the last one counts.
    last = _words(re.split("&&|;", command)[-1])
    if last & _ENDING_OPTIONS or _ONE_OFF_WORDS.intersection(name):
        return False
    words = _words(command)
    if any(words.issuperset(each.split()) for each in _ENDLESS_COMMANDS):
        return True
    if any(each.rpartition(":")[2] in _ONE_OFF_WORDS for each in last):
        return False
    has_role = not _ROLES.isdisjoint(each.rstrip("0123456789") for each in name)
    return has_role or process in _NAMES or bool(last & _RUNNERS and last & _ROLES)


def _words(command: str) -> set[str]:
    return {posixpath.splitext(posixpath.basename(each))[0] for each in re.split(r"""[\s;&|()'"]+""", command)}
