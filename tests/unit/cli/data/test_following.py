"""Tests of following an operation after Ctrl-C and after the loss of a master."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.printing import ProgressLine
from orchestr8.errors import Unavailable

LINE = {"operation": "restore-data-x", "namespace": "shop", "bytes": 0, "total": 0, "isNew": True}
LOST = Unavailable("the connection was lost")


@pytest.fixture
def restore():
    """Return a function that runs a restore. Each argument lists the lines and errors of one response."""

    def run(*responses):
        def stream(path, *, method, **_):
            run.requests.append((method, path))
            for each in responses[min(len(run.requests), len(responses)) - 1]:
                if isinstance(each, BaseException):
                    raise each
                yield json.dumps(each).encode() + b"\n"

        api = SimpleNamespace(stream=stream, next_server=lambda: None, server="m1")
        clock = SimpleNamespace(sleep=lambda seconds: None)
        return run_with_progress(SimpleNamespace(api=api, clock=clock, namespace="shop"), "/restore", {}, "restored")

    run.requests = []
    return run


def test_operation_is_followed_through_other_masters_and_never_started_again(restore):
    assert restore([LINE, LOST], [LOST], [LINE], [{"result": 7}]) == 7
    assert restore.requests == [("POST", "/restore"), *[("GET", "/orchestr8/v1/operations/shop/restore-data-x")] * 3]


def test_work_within_a_request_is_not_followed(restore):
    with pytest.raises(Unavailable):
        restore([{"bytes": 1}, LOST])
    assert len(restore.requests) == 1


def test_client_that_gives_up_says_how_to_follow(restore):
    with pytest.raises(Failure, match="continues in the cluster") as raised:
        restore([LINE, LOST], [LOST])
    assert raised.value.exit_code == 8 and "orchestr8 rollout follow restore-data-x -n shop" in raised.value.hint


def test_interrupt_says_how_to_follow_and_cancel(restore, capsys):
    with pytest.raises(KeyboardInterrupt):
        restore([LINE, KeyboardInterrupt()])
    printed = capsys.readouterr().err
    assert all(f"orchestr8 rollout {verb} restore-data-x -n shop" in printed for verb in ("follow", "cancel"))


def test_log_has_no_empty_step_and_none_after_its_own_output(restore, capsys, monkeypatch):
    monkeypatch.setattr(ProgressLine, "_DELAY_SECONDS", 0)
    building = LINE | {"step": "building on w1"}
    restore([LINE, building | {"output": [[0, "build", "STEP 1"]]}, building, LINE | {"step": "next"}, {"result": 7}])
    assert capsys.readouterr().err == "STEP 1\n  next\n"
