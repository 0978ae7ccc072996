"""The scripts with which a running server copies its own data. worker/agent/storage/server_copy.py runs them.

Each writes to $COPY what a stopped server's volume would contain, so that no restore needs a step of its own. The
server is in backup mode only while the copying program is connected, so nothing has to switch that mode off. It
creates the file $INSTANT at the moment of which the copy has the data.
"""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.applications.databases.engines import POSTGRES


class CopyScript(NamedTuple):
    """``text`` is for `sh -ec`. It stands in for ``directories`` of the volume, of which the first has the data."""

    text: str
    directories: tuple[str, ...]
    programs: tuple[str, ...]


# A replication connection belongs to no database, so the application's settings and code do not apply to it. The WAL
# is streamed through a temporary slot. /data/wal describes this server's runs, which the copy does not continue.
_POSTGRES = r"""[ "$PGDATA" = /data/postgres ]
pg_basebackup -U postgres -w -D "$COPY/postgres" -X stream -c fast --no-sync --no-manifest
: >"$INSTANT"
"""

# The copy is prepared now, so that a damaged one fails the backup instead of the restore.
_MARIADB = r"""[ "$(mariadb -S /tmp/mariadb.sock -u "$(id -un)" -Ne 'select @@datadir')" = /data/mariadb/ ]
mariadb-backup --backup --socket=/tmp/mariadb.sock --user="$(id -un)" --target-dir="$COPY/mariadb"
: >"$INSTANT"
mariadb-backup --prepare --use-memory=32M --target-dir="$COPY/mariadb"
cd "$COPY/mariadb"
rm -f xtrabackup_* mariadb_backup_* backup-my.cnf
for file in /data/mariadb/zones.md5 /data/mariadb/*_upgrade_info; do [ ! -e "$file" ] || cp -p "$file" .; done
"""

# The server sends the snapshot that a new replica would get, which becomes the base of an append-only file. Copying
# the present files would need a setting that stops rewrites, and that would outlast an interrupted backup.
_VALKEY = r"""mkdir -p "$COPY/valkey/appendonlydir"
cd "$COPY/valkey/appendonlydir"
: >"$INSTANT"
REDISCLI_AUTH=$DATABASE_PASSWORD valkey-cli --rdb appendonly.aof.1.base.rdb
echo 'file appendonly.aof.1.base.rdb seq 1 type b' >appendonly.aof.manifest
"""

COPY_SCRIPTS = {
    POSTGRES: CopyScript(_POSTGRES, ("postgres", "wal"), ("pg_basebackup",)),
    "mariadb": CopyScript(_MARIADB, ("mariadb",), ("mariadb-backup",)),
    "valkey": CopyScript(_VALKEY, ("valkey",), ("valkey-cli",)),
}
