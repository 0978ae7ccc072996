"""A proxy and a set of backends for each test module."""

from __future__ import annotations

import pytest

from tests.support.haproxy import Echoes, running_proxy


@pytest.fixture(scope="module")
def proxy(tmp_path_factory):
    with running_proxy(tmp_path_factory.mktemp("proxy")) as running:
        yield running


@pytest.fixture(scope="module")
def echoes():
    with Echoes() as started:
        yield started
