"""The scripts of `database import` and `export`, which run in the server's container.

An import's first argument is "replace" or empty. It runs in a subshell, which still cleans up after the client has left
and the node has killed the script.
"""

from orchestr8.applications.databases.dump_text import END_OF_INPUT
from orchestr8.applications.databases.postgres_scripts import SUPERUSER_OPTIONS

MAY_HAVE_IMPORTED = 9  # an exit code
_AS_SUPERUSER = f"PGUSER=postgres PGDATABASE=app PGOPTIONS='{SUPERUSER_OPTIONS} -c search_path='"

EXPORT_POSTGRES = f'{_AS_SUPERUSER} exec pg_dump --no-owner --no-privileges "$@"'
CONVERT_POSTGRES_ARCHIVE = 'exec pg_restore --no-owner --no-privileges -f - "$@"'
# The second argument lists the dump's extensions. The superuser creates a few that give no access to the server. Their
# scripts run in an empty schema, where they cannot find a function of the application.
IMPORT_POSTGRES = rf"""admin() {{ {_AS_SUPERUSER} psql -XqAt -v ON_ERROR_STOP=1 "$@"; }}
(
created=$(admin -1 -v wanted="$2" -f - <<'END'
create schema orchestr8_import;
select format('create extension %I schema orchestr8_import cascade', name)
  from pg_available_extension_versions join pg_available_extensions using (name)
  where name in ('earthdistance', 'pg_stat_statements', 'vector') and name = any(string_to_array(:'wanted', ' '))
    and version = default_version and installed_version is null
    and not exists (select from pg_extension where extname = any(requires)) \gexec
select string_agg(quote_ident(extname), ',') from pg_extension where extnamespace = 'orchestr8_import'::regnamespace;
select format('alter extension %I set schema public', extname) from pg_extension
  where extnamespace = 'orchestr8_import'::regnamespace \gexec
drop schema orchestr8_import;
END
)
result=$(PGCLIENTENCODING=UTF8 psql -Xq -U app -v ON_ERROR_STOP=1 -o /dev/null \
  -c "begin; ${{1:+drop owned by app; create schema if not exists public}}" -f -) ||
  case $? in 1 | 3) ;; *) exit {MAY_HAVE_IMPORTED} ;; esac
[ "$result" != '{END_OF_INPUT}' ] || exit 0
[ -z "$created" ] || admin -c "drop extension $created"
exit 1
)
exit
"""

EXPORT_MARIADB = """MYSQL_PWD=$DATABASE_PASSWORD exec mariadb-dump -S /tmp/mariadb.sock -u app --single-transaction \
  --routines --events --hex-blob --no-tablespaces --default-character-set=utf8mb4 --max-allowed-packet=1G app"""
# MariaDB cannot roll back a change of the schema, so a user with no other rights first tries the dump in a temporary
# database. --binary-mode disables the client's own commands, such as `system` and `source`.
IMPORT_MARIADB = rf"""fail() {{ echo "$1" >&2; exit 1; }}
admin() {{ mariadb -S /tmp/mariadb.sock -u "$(id -un)" -Ne "$1"; }}
load() {{
  MYSQL_PWD=$DATABASE_PASSWORD mariadb -S /tmp/mariadb.sock -u "$1" --binary-mode --local-infile=0 --skip-reconnect \
    --default-character-set=utf8mb4 --max-allowed-packet=1G "$1" </data/import.sql >/dev/null
}}
(
trap '' PIPE
[ -n "$1" ] || [ -z "$(admin "show tables from app; select name from mysql.proc where db = 'app'")" ] ||
  fail 'the database is not empty: add --replace to discard its contents'
mkdir /tmp/importing 2>/dev/null || fail 'another import is running: wait until it has finished'
discard='drop database if exists orchestr8import; drop user if exists orchestr8import@localhost'
trap 'rm -f /data/import.sql; admin "$discard" || true; rmdir /tmp/importing' EXIT
cat >/data/import.sql
[ "$(tail -n 1 /data/import.sql)" = '{END_OF_INPUT}' ] || fail 'the upload was interrupted'
admin "$discard; create database orchestr8import character set utf8mb4;
  grant all on orchestr8import.* to orchestr8import@localhost identified by '$DATABASE_PASSWORD'"
load orchestr8import
admin "$discard; ${{1:+create or replace database app character set utf8mb4}}" &&
  load app || exit {MAY_HAVE_IMPORTED}
)
exit
"""
