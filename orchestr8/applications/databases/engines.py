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
_PROLOGUE = r"""trap 'exit 1' INT TERM
case $DATABASE_PASSWORD in '' | *[!A-Za-z0-9._~-]*)
  echo 'DATABASE_PASSWORD must consist of letters, digits and ._~-' >&2
  exit 1
esac
"""

# The time zones are loaded again whenever the image has other ones.
_START_MARIADB = read_script("start_mariadb.sh")
# Opening a view can call the application's functions with root's rights, so this reads only tables, unlike a dump.
_CHECK_MARIADB = r"""ls /data/mariadb/mysql >/dev/null
mariadbd --datadir=/data/mariadb --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid \
  --skip-networking --skip-grant-tables --skip-slave-start &
until mariadb -S /tmp/mariadb.sock -e 'select 1' >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
mariadb -S /tmp/mariadb.sock --quick --default-character-set=utf8mb4 --delimiter=// >/dev/null <<'END'
for t in (
  select replace(table_schema, '`', '``') as db, replace(table_name, '`', '``') as name from information_schema.tables
  where table_type not like '%VIEW' and table_schema <> 'performance_schema'
) do execute immediate concat('select * from `', t.db, '`.`', t.name, '`'); end for //
END
"""

_START_VALKEY = r"""umask 077
mkdir -p /data/valkey
exec valkey-server - <<END
dir /data/valkey
appendonly yes
appendfsync always
save ""
requirepass $DATABASE_PASSWORD
END
"""
_CHECK_VALKEY = r"""ls /data/valkey/appendonlydir/*.manifest >/dev/null
valkey-server --dir /data/valkey --appendonly yes --port 0 --unixsocket /tmp/valkey.sock &
until valkey-cli -s /tmp/valkey.sock dbsize 2>/dev/null | grep -q '^[0-9]'; do kill -0 $!; sleep 0.2; done
"""
_MARIADB_AS_APP = 'MYSQL_PWD=$DATABASE_PASSWORD exec mariadb -S /tmp/mariadb.sock -u app app "$@"'
# Completion of names would open every view.
_MARIADB_AS_ROOT = 'exec mariadb -S /tmp/mariadb.sock -u "$(id -un)" --skip-auto-rehash app "$@"'
# -e has no effect on redirected commands. Their errors appear as a code and a message, followed by an empty line.
_VALKEY_CLIENT = r"""export REDISCLI_AUTH="$DATABASE_PASSWORD"
if [ -t 0 ] || [ $# -gt 0 ]; then exec valkey-cli -e "$@"; fi
valkey-cli 2>&1 | awk '{ print } is_error && $0 == "" || /^(Invalid argument.s.|Could not connect to)/ { status = 1 }
  { is_error = /^(ERR|WRONG[A-Z]+|NO[A-Z]+|BUSY[A-Z]*|EXECABORT|OOM|READONLY|MISCONF|LOADING) / } END { exit status }'
"""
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
