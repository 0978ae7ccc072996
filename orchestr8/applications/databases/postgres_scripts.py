"""The shell scripts that start PostgreSQL. design/backups.md explains their part in archiving the WAL."""

from __future__ import annotations

from orchestr8.applications.databases.scripts import read_script

# The owner of a database can set these for every session in it. Each use also sets search_path.
SUPERUSER_OPTIONS = "-c role=none -c local_preload_libraries= -c standard_conforming_strings=on -c client_encoding=UTF8"

# A restore leaves archived segments in /data/replay. This copies them over pg_wal, up to the last commit before the
# chosen time, so that ordinary crash recovery ends there. It can be repeated after an interruption.
_REPLAY = read_script("replay_wal.sh")

# PostgreSQL keeps its WAL for as long as this command fails, so it drops a segment instead, and the node notices the
# gap. The spool takes at most 4 GiB or half of the free space, and is given up if less than 64 MiB are free.
# Names with a dot, such as the .backup file of each pg_basebackup, are no segments, so no upload would remove them.
_SPOOL = r"""[ -e /data/wal/position ] || exit 0
case $2 in *.*) exit 0 ;; esac
free=$(df -Pm /data | awk 'NR == 2 { print $4 }') used=$(($(ls /data/wal | grep -c '^0[^.]*$') * 16))
if [ "$free" -lt 64 ]; then
  rm -f /data/wal/0*
elif [ $used -lt "$free" ] && [ $used -lt 4096 ]; then
  cp -p "$1" /data/wal/new && sync /data/wal/new && mv /data/wal/new "/data/wal/$2" || rm -f /data/wal/new
fi
exit 0
"""

# An administrator's own archiving takes precedence. A run that a crash or snapshot has cut off ends at its last write.
_BEGIN_RUN = rf"""begin_run() {{
  mkdir -p /data/wal && touch /data/wal/runs && {{
    tail -n 21 /data/wal/runs
    echo "ended $(date -r "$(ls -t "$PGDATA"/pg_wal/0* | head -n 1)" +%s)"
    echo "started $(($(date +%s) + 1))"
  }} >/data/wal/new && sync /data/wal/new && mv /data/wal/new /data/wal/runs && sync /data/wal
}}
set --
if [ "$(postgres -C archive_mode)" = off ] && [ "$(postgres -C wal_level)" != minimal ] &&
  command -v pg_waldump >/dev/null && begin_run; then
  cat >/tmp/spool <<'END'
{_SPOOL}END
  set -- -c archive_mode=on -c 'archive_command=sh /tmp/spool %p %f'
else
  rm -rf /data/wal
fi
"""

# The shell stays process 1, because PostgreSQL would take the death of an orphan for a crash. At the end, it gives the
# node time to upload the last WAL, since the volume may be about to be replaced or deleted.
START_POSTGRES = rf"""sql() {{
  postgres --single -c log_statement=none -c log_min_error_statement=panic "$@" >/dev/null
}}
if [ ! -d "$PGDATA" ]; then
  rm -rf /data/new /data/wal
  initdb -D /data/new -U postgres -E UTF8 --auth-local=trust --auth-host=scram-sha-256
  echo 'host all all all scram-sha-256' >>/data/new/pg_hba.conf
  echo 'max_locks_per_transaction = 512 # an import locks every table' >>/data/new/postgresql.conf
  printf '%s\n' 'create role app login createdb' 'create database app owner app' |
    sql -D /data/new -c exit_on_error=on template1
  mv /data/new "$PGDATA"
  sync /data/postgres/pg_hba.conf /data
fi
{_REPLAY}{_BEGIN_RUN}echo "alter role app password '$DATABASE_PASSWORD'" |
  sql "$@" -c password_encryption=scram-sha-256 -c default_transaction_read_only=off template1
postgres -h '*' -k /tmp "$@" &
server=$!
set +e
trap 'while kill -INT $server 2>/dev/null; do sleep 0.02; done' INT TERM
trap 'kill -HUP $server' HUP
while wait $server; status=$?; kill -0 $server 2>/dev/null; do :; done
[ $status -le 128 ] || {{ wait $server; status=$?; }}
[ ! -e /data/wal/runs ] || echo "stopped $(($(date +%s) + 1))" >>/data/wal/runs
if [ -e /data/wal/position ] && touch /data/wal/flush; then
  for attempt in $(seq 500); do [ -e /data/wal/flush ] && sleep 0.02; done
fi
exit $status
"""
# Background workers stay off, because a subscription would consume the changes that the real server needs.
CHECK_POSTGRES = rf"""{_REPLAY}echo 'local all all trust' >/tmp/hba.conf
pg_ctl start -s -w -t 86400 -o "-h '' -k /tmp -c hba_file=/tmp/hba.conf -c archive_mode=off -c max_worker_processes=0"
PGOPTIONS='{SUPERUSER_OPTIONS} -c search_path=' pg_dumpall -U postgres -E SQL_ASCII >/dev/null
"""
# Ends the recovery of a restored copy while the database still serves. With archive_mode, the replayed segments stay
# until the node has uploaded them, as they do when the server itself recovers. Older ones are deleted, because under a
# new name they would share no blocks with the present volume.
RECOVER_POSTGRES = rf"""{_REPLAY}postgres --single -c archive_mode=on -c wal_recycle=off template1 </dev/null >/dev/null
"""
