"""Which paths of a node can hold an application's data."""

from __future__ import annotations

import pytest

from orchestr8.api.storage.host_directory import is_system_path


@pytest.mark.parametrize(
    "path", ["/", "/etc/", "/etc/localtime", "/var/run", "/run/dbus", "/srv/../proc/1", "//dev/dri", "/srv/app.sock"]
)
def test_paths_of_the_node_itself(path):
    assert is_system_path(path)


@pytest.mark.parametrize("path", ["/srv/data", "/etc/letsencrypt", "/var/lib/mysql", "/home/jo/app", "/library"])
def test_paths_that_hold_data(path):
    assert not is_system_path(path)
