"""Benchmark of the time from an empty host to the first answer of the tutorial's site, after a total loss.

The comparison is the least that any recovery needs: an installation, plus a plain `restic restore` of the database.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from tests.bench.figures import Figure, Series
from tests.install import debian
from tests.install.machine import Machine
from tests.install.tutorial import Shop, open_shop

_TARGET = 1.5
_ROWS_PER_MIB = 7 * 128  # seven rows fill a page
_RANDOM_BYTES = " || ".join(["sha512(float8send(random()))"] * 17)  # restic cannot compress them
_PLAIN_RESTORE = """\
export AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=SECRET
eval "$(orchestr8 backup restic-env db-postgres18 --target 's3://bucket' --recovery-key-file key)"
orchestr8 backup restic restore latest --host orchestr8 --no-lock --target /srv/plain
"""


def measure(database_mib: int, rounds: int) -> list[Figure]:
    with tempfile.TemporaryDirectory() as directory, open_shop(debian.root("trixie"), ["m1"], Path(directory)) as shop:
        host = shop.hosts["m1"]
        page = _back_up_database(shop, host, database_mib)
        installs, restores, recoveries = [], [], []
        for _ in range(rounds):
            shop.wipe("m1")
            installs.append(_time(shop, host, "./orchestr8 master init --worker"))
            restores.append(_time(shop, host, _PLAIN_RESTORE))
            shop.wipe("m1")
            started = time.monotonic()
            shop.run(host, shop.recovery_commands("master init"))
            answer = shop.visit(host)
            recoveries.append(time.monotonic() - started)
            assert answer == page, f"expected {page!r}, but the site answered {answer!r}"
    peer = Series("installation and restic", [sum(each) for each in zip(installs, restores, strict=True)])
    name = f"empty host to the first answer, with a database of {database_mib} MiB"
    parts = [Series("installation", installs), Series("restic restore", restores)]
    ratios = [ours / theirs for ours, theirs in zip(recoveries, peer.values, strict=True)]
    return [
        Figure(name, "s", recoveries, peer=peer, beside=parts),
        Figure(f"empty host to the first answer, with a database of {database_mib} MiB: ratio", "x", ratios, _TARGET),
    ]


def fill_command(database_mib: int) -> list[str]:
    """Return the arguments of `orchestr8` that fill the database ``db`` with random data."""
    statements = (
        "alter system set max_wal_size = '80MB'",  # or the log would double the size of the backup
        "select pg_reload_conf()",
        f"create table filler as select {_RANDOM_BYTES} data from generate_series(1, {database_mib * _ROWS_PER_MIB})",
        "checkpoint",
    )
    return ["database", "shell", "db", "--admin", "--", *(f"--command={each}" for each in statements)]


def _back_up_database(shop: Shop, host: Machine, database_mib: int) -> str:
    """Fill the tutorial's database and back it up. Return the page that the next visitor then gets."""
    shop.follow_tutorial(host, f"{1024 + 2 * database_mib}Mi")
    host.run("orchestr8", *fill_command(database_mib))
    host.type("orchestr8 volume backup db-postgres18")
    shop.wait_for_backups(host)
    return shop.visit(host)


def _time(shop: Shop, host: Machine, script: str) -> float:
    started = time.monotonic()
    shop.run(host, script)
    return time.monotonic() - started
