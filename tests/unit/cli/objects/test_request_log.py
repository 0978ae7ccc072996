"""Tests of the options and the output of `logs --requests`."""

from __future__ import annotations

import pytest

from orchestr8.cli.objects.containers.request_log import print_requests

REQUEST = {
    "type": "request",
    "time": "2026-11-24T12:00:03.412Z",
    "id": "ID",
    "method": "GET",
    "host": "shop.test",
    "path": "/cart",
    "status": 200,
    "durationMilliseconds": 12,
    "weight": 1,
}


def test_sampled_lines_are_marked_and_explained_once(capsys):
    assert not print_requests(iter([REQUEST, *[REQUEST | {"weight": 40}] * 2]), is_following=False)
    line, printed = "2026-11-24T12:00:03.412Z ID 200    12ms GET shop.test/cart", capsys.readouterr()
    assert printed.out.splitlines() == [line, f"{line} (1 of 40)", f"{line} (1 of 40)"]
    assert printed.err.count("too busy") == 1


@pytest.mark.parametrize(
    ("options", "words"),
    [("--status 5xx", "add --requests"), ("--requests --previous", "--previous"), ("web --requests", "CONTAINER")],
)
def test_options_that_do_not_apply_are_refused(cli, options, words):
    result = cli(f"logs deploy/web {options}")
    assert result.exit_code == 2 and words in result.stderr
