"""The shell scripts that start PostgreSQL."""

from __future__ import annotations

# The owner of a database can set these for every session in it. Each use also sets search_path.
SUPERUSER_OPTIONS = "-c role=none -c local_preload_libraries= -c standard_conforming_strings=on -c client_encoding=UTF8"

# After a crash or restore, postmaster.pid names process 1, which is now this shell and would pass for a running server.
START_POSTGRES = r"""sql() {
  postgres --single -c log_statement=none -c log_min_error_statement=panic "$@" >/dev/null
}
if [ ! -d "$PGDATA" ]; then
  rm -rf /data/new
  initdb -D /data/new -U postgres -E UTF8 --auth-local=trust --auth-host=scram-sha-256
  echo 'host all all all scram-sha-256' >>/data/new/pg_hba.conf
  printf '%s\n' 'create role app login createdb' 'create database app owner app' |
    sql -D /data/new -c exit_on_error=on template1
  mv /data/new "$PGDATA"
  sync /data/postgres/pg_hba.conf /data
fi
chmod 700 "$PGDATA"
rm -f "$PGDATA/postmaster.pid"
echo "alter role app password '$DATABASE_PASSWORD'" |
  sql -c password_encryption=scram-sha-256 -c default_transaction_read_only=off template1
exec postgres -h '*' -k /tmp
"""
# Background workers stay off, because a subscription would consume the changes that the real server needs.
CHECK_POSTGRES = rf"""chmod 700 "$PGDATA"
rm -f "$PGDATA/postmaster.pid"
echo 'local all all trust' >/tmp/hba.conf
pg_ctl start -s -w -t 86400 -o "-h '' -k /tmp -c hba_file=/tmp/hba.conf -c archive_mode=off -c max_worker_processes=0"
PGOPTIONS='{SUPERUSER_OPTIONS} -c search_path=' pg_dumpall -U postgres -E SQL_ASCII >/dev/null
"""
