"""Tests that MariaDB's scripts and the guide's commands never run the application's code as root."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from orchestr8.applications.databases.engines import ENGINES
from tests import ROOT
from tests.integration.applications.databases.containers import Container, Image, escapes, new_volume

_ENGINE = ENGINES["mariadb"]
# The server calls the function just to find the type of the view's column. Only root may write a file.
_SCHEMA = """
create table `odd ``ü name` (a int, b int as (a + 1) virtual); insert into `odd ``ü name` (a) values (1);
delimiter //
create function trap() returns int deterministic sql security invoker begin
  declare continue handler for sqlexception begin end;
  select 1 into outfile '/data/escaped-view';
  return 1;
end //
create sql security invoker view bait as select round(1.55, trap()) as a //
"""


def open_admin_shell(container: Container) -> None:
    """Start and leave the shell on a terminal, where the client prepares the completion of names."""
    controller, terminal = os.openpty()
    try:
        os.write(controller, b"quit\n")
        subprocess.run(
            container.command(_ENGINE.admin_client), stdin=terminal, stdout=terminal, timeout=300, check=True
        )
    finally:
        os.close(controller)
        os.close(terminal)


def test_root_never_opens_a_view(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    data = new_volume(tmp_path)
    container = Container(Image("mariadb:1", tmp_path_factory.mktemp("image")), data=data)
    with container.serving():
        container.output(_ENGINE.client, "--default-character-set=utf8mb4", stdin=_SCHEMA)
    container.output(_ENGINE.check)
    assert escapes(tmp_path) == []

    with container.serving():
        open_admin_shell(container)
        assert escapes(tmp_path) == []
        guide = (ROOT / "docs/guide/databases.md").read_text()
        upgrade, check = re.findall(r"^orchestr8 exec deploy/db -- (.*)", guide, re.MULTILINE)
        container.output(f"{upgrade} --force; {check}")  # the version has not changed
        assert escapes(tmp_path) == []
        container.output(_ENGINE.admin_client, "-e", "show columns from bait")
        assert escapes(tmp_path) == ["view"]

    (table,) = data.glob("mariadb/app/odd*.ibd")
    table.unlink()
    result = container.run(_ENGINE.check)
    assert result.returncode != 0 and "\nERROR " in result.stderr, result.stderr


@pytest.mark.slow
def test_existing_data_gets_time_zones(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    image = Image("mariadb:1", tmp_path_factory.mktemp("image"))
    container = Container(image, data=new_volume(tmp_path))
    for mode, expected in ((0o600, "NULL"), (0o755, "2026-07-01 14:00:00")):
        (image.root / "usr/bin/mariadb-tzinfo-to-sql").chmod(mode)
        with container.serving():
            query = "select convert_tz('2026-07-01 12:00', 'UTC', 'Europe/Berlin')"
            assert container.output(_ENGINE.client, "-Ne", query) == expected
