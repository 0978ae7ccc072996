"""Tests of the processes that a Procfile starts."""

from __future__ import annotations

import pytest

from orchestr8.api.application import WorkerSpec
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.procfile import PROCFILE_LABEL, RELEASE_LABEL, effective_procfile, read_procfile
from orchestr8.applications.procfile_options import procfile_options
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.deploy.procfile import with_procfile


@pytest.mark.parametrize(
    "line",
    [
        "mail: celery -A shop worker",  # from the guide of 0.3.0
        "worker: ./run",
        "worker_2: python manage.py migrate && ./run",
        "clock: python clock.py",
        "default: bundle exec sidekiq -q default",
        "images: node dist/worker.js",
        "poll: sh -c 'while true; do ./poll; sleep 5; done'",
        "seed-worker: ./seed --forever",
    ],
)
def test_a_worker_starts(line):
    options = procfile_options(line, str, ())
    assert (len(options.workers), len(options.env), options.warnings) == (1, 1, ())


@pytest.mark.parametrize(
    "line",
    [
        'seed: echo "replacing all rows"',
        "console: python manage.py shell",
        "anything: ./unknown",
        "newsletter: python send_mail.py",
        "purge-queue: celery -A shop purge -f",
        "restart-workers: ./restart",
        "jobs: rake jobs:clear",
        "worker: python manage.py migrate",
        "drain: rq worker --burst",
    ],
)
def test_a_command_that_may_end_does_not_start(line):
    options = procfile_options(line, str, ())
    assert (options.workers, options.env) == ((), {})
    assert f"rename it to `{line.partition(':')[0]}-worker`" in options.warnings[0]


def test_an_existing_worker_keeps_running_and_follows_its_line():
    worker = WorkerSpec("index", ("sh", "-c", 'eval "${PROCFILE_INDEX:-sleep inf}"'))  # as 0.3.0 created it
    options = procfile_options("index: b", str, [worker])
    assert (options.workers, options.env) == ((), {"PROCFILE_INDEX": "exec b"})
    options = procfile_options("index: ./unknown", str, [WorkerSpec("index", replicas=2)])
    assert ([each.replicas for each in options.workers], options.warnings) == ([2], ())


@pytest.mark.parametrize(
    ("label", "procfile", "expected"),
    [
        (r'"a \"b\" \$C"', "", 'a "b" $C'),
        ("a", "web: b", "a"),
        ('"a"', "Release : b", "b"),
        ('""', "", None),
    ],
)
def test_the_dockerfile_has_a_default_release_command(label, procfile, expected):
    text = effective_procfile(f"{PROCFILE_LABEL}\r\n{RELEASE_LABEL}={label}\r\n", lambda: procfile)
    assert procfile_options(text, str, ()).release_command == expected
    assert procfile_options(text, str, (), "mine").release_command == read_procfile(procfile).get("release")


def test_a_procfile_applies_only_to_a_dockerfile_with_the_label(tmp_path, capsys):
    request = ReleaseRequest(application=DeployOptions(name="shop", image=""))
    (tmp_path / "Procfile").write_text("\ufeffWeb: a\r\n\r\n# note\r\nrelease:migrate\r\nmail_out: send\r\nseed: b")
    (tmp_path / "Dockerfile").write_text("FROM a")
    assert with_procfile(request, tmp_path, ()) == request
    (tmp_path / "Dockerfile").write_text(f"FROM a\n{PROCFILE_LABEL}")
    changed = with_procfile(request, tmp_path, [WorkerSpec("shop-mail-out", ("old",), 3)])
    assert changed.release_command == "migrate"
    assert changed.application.env == {"PROCFILE_MAIL_OUT": "exec send"}
    assert [(each.name, each.replicas) for each in changed.application.edit.workers] == [("shop-mail-out", 3)]
    assert "`seed` is not started" in capsys.readouterr().err
