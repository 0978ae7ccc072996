"""The verdict on a site whose responses change while an operation checks it."""

from __future__ import annotations

import itertools
from unittest.mock import AsyncMock, Mock

import pytest

from orchestr8.applications.site_check import NO_RESPONSE, UNREACHABLE
from orchestr8.master.status import operation_checks


@pytest.mark.parametrize(
    ("responses", "verdict"),
    [
        ([500, 500, 200], 200),
        ([500, NO_RESPONSE], 500),
        ([503, UNREACHABLE], 503),
        ([500, UNREACHABLE, 200], 200),
        ([500, None], None),  # the site was deleted
        ([NO_RESPONSE], NO_RESPONSE),
    ],
)
async def test_only_an_answer_outweighs_an_error(autojump_clock, monkeypatch, responses, verdict):
    probe = AsyncMock(side_effect=itertools.chain(responses, itertools.repeat(responses[-1])))
    monkeypatch.setattr(operation_checks, "probe_site", probe)
    assert await operation_checks._probe_patiently(Mock(), "shop.test") == verdict
