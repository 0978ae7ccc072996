"""The supported database servers.

The scripts replace the images' entrypoints, which need root, keep their data in a place that depends on the version,
and can leave it half initialized. An image therefore needs only a shell, the user 999 and the server's programs.

Each start sets the password from the Secret, so data from the trash or a backup works with a database of the same
kind that was created later.
"""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.applications.databases.postgres_scripts import CHECK_POSTGRES, START_POSTGRES, SUPERUSER_OPTIONS
from orchestr8.applications.databases.scripts import read_script

POSTGRES = "postgres"

# As process 1, a shell ignores a signal for which it has no trap.
_PROLOGUE = read_script("prologue.sh")

# The time zones are loaded again whenever the image has other ones.
_START_MARIADB = read_script("start_mariadb.sh")
# Opening a view can call the application's functions with root's rights, so this reads only tables, unlike a dump.
_CHECK_MARIADB = read_script("check_mariadb.sh")

_START_VALKEY = read_script("start_valkey.sh")
_CHECK_VALKEY = read_script("check_valkey.sh")
_MARIADB_AS_APP = 'MYSQL_PWD=$DATABASE_PASSWORD exec mariadb -S /tmp/mariadb.sock -u app app "$@"'
# Completion of names would open every view.
_MARIADB_AS_ROOT = 'exec mariadb -S /tmp/mariadb.sock -u "$(id -un)" --skip-auto-rehash app "$@"'
# -e has no effect on redirected commands. Their errors appear as a code and a message, followed by an empty line.
_VALKEY_CLIENT = read_script("valkey_client.sh")
_PSQL = "exec psql -v ON_ERROR_STOP=1"


class DatabaseEngine(NamedTuple):
    """``image`` takes the version, and ``url`` the password and the host. The scripts are for `sh -ec`.

    - ``variable``: the name under which applications get the URL.
    - ``check``: starts a private server on restored data, and reads that data.
    - ``client``, ``admin_client``: the shell, which takes the client's arguments.
    """

    title: str
    image: str
    version: str
    port: int
    url: str
    variable: str
    start: str
    probe: tuple[str, ...]
    check: str
    client: str
    admin_client: str
    stop_signal: str = "SIGTERM"
    env: tuple[tuple[str, str], ...] = ()


# PostgreSQL's tag names a release of Debian, because another C library can sort text differently and break indexes.
# The other servers sort by themselves, and each of their versions exists for different releases.
ENGINES = {
    POSTGRES: DatabaseEngine(
        title="PostgreSQL",
        image="docker.io/library/postgres:{}-trixie",
        version="18",
        port=5432,
        url="postgresql://app:{}@{}:5432/app",
        variable="DATABASE_URL",
        start=_PROLOGUE + START_POSTGRES,
        probe=("pg_isready", "-U", "postgres"),
        check=CHECK_POSTGRES,
        client=f'{_PSQL} -U app "$@"',
        admin_client=f'PGDATABASE=app PGOPTIONS="{SUPERUSER_OPTIONS} -c search_path=public" {_PSQL} -U postgres "$@"',
        stop_signal="SIGINT",  # SIGTERM would wait until every client has disconnected
        env=(("PGDATA", "/data/postgres"), ("PGHOST", "/tmp")),
    ),
    "mariadb": DatabaseEngine(
        title="MariaDB",
        image="docker.io/library/mariadb:{}",
        version="11.8",
        port=3306,
        url="mysql://app:{}@{}:3306/app",
        variable="DATABASE_URL",
        start=_PROLOGUE + _START_MARIADB,
        probe=("sh", "-c", 'mariadb-admin -S /tmp/mariadb.sock -u "$(id -un)" ping'),
        check=_CHECK_MARIADB,
        client=_MARIADB_AS_APP,
        admin_client=_MARIADB_AS_ROOT,
    ),
    "valkey": DatabaseEngine(
        title="Valkey",
        image="docker.io/valkey/valkey:{}",
        version="9.0",
        port=6379,
        url="redis://default:{}@{}:6379",
        variable="REDIS_URL",
        start=_PROLOGUE + _START_VALKEY,
        probe=("sh", "-c", "REDISCLI_AUTH=$DATABASE_PASSWORD valkey-cli ping | grep PONG"),
        check=_CHECK_VALKEY,
        client=_VALKEY_CLIENT,
        admin_client=_VALKEY_CLIENT,
    ),
}
