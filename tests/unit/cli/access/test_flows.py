"""Tests of the choice between the device flow and the browser."""

from __future__ import annotations

import pytest

from orchestr8.cli.access.login import flows
from orchestr8.cli.transport import sso_api
from orchestr8.errors import Unauthenticated


@pytest.mark.parametrize(
    ("advice", "steps"), [("compare the secret", ["device"]), ("otherwise use --flow browser", ["device", "authorize"])]
)
def test_login_falls_back_to_the_browser_only_if_that_may_work(monkeypatch, advice, steps):
    asked = []

    def refuse(access, step, parameters):
        asked.append(step)
        raise Unauthenticated(f"the identity provider refused the login (invalid_client); {advice}")

    monkeypatch.setattr(sso_api, "post", refuse)
    monkeypatch.setattr(flows, "_has_browser", lambda: False)
    monkeypatch.setattr(flows, "DEFAULT_PORTS", (0,))
    with pytest.raises(Unauthenticated):
        flows.log_in(None, None, None, 1)
    assert asked == steps
