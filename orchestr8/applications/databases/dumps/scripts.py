"""The scripts of `database import` and `export`, which run in the server's container.

An import's first argument is "replace" or empty. It runs in a subshell, which still cleans up after the client has left
and the node has killed the script. It then changes nothing, unless MariaDB has begun its second pass.
"""

from orchestr8.applications.databases.dumps.translation import END_OF_INPUT
from orchestr8.applications.databases.postgres_scripts import SUPERUSER_OPTIONS
from orchestr8.applications.databases.scripts import read_script

MAY_HAVE_IMPORTED = 9  # an exit code
IRREVERSIBLE = "loading the dump"  # logged when an interruption no longer cancels the import
NOT_EMPTY = "the database is not empty"
_NO_LIMITS = "-c statement_timeout=0 -c idle_in_transaction_session_timeout=0 -c default_transaction_read_only=off"
_SUPERUSERS = f"{SUPERUSER_OPTIONS} {_NO_LIMITS}"
_AS_APP = f"PGCLIENTENCODING=UTF8 PGOPTIONS='{_NO_LIMITS} -c standard_conforming_strings=on' psql -Xq -U app"

# pg_dump writes a database's settings only into an archive, or together with CREATE DATABASE. DBNAME is a variable of
# psql, so the dump still fits a database of any name.
EXPORT_POSTGRES = rf"""export PGUSER=postgres PGDATABASE=app PGOPTIONS='{_SUPERUSERS} -c search_path='
[ $# -gt 0 ] || psql -XqAt -v ON_ERROR_STOP=1 <<'END'
select format('ALTER DATABASE :"DBNAME" SET %I TO %s;', name, case
    when name !~ '^(search_path|temp_tablespaces|.*_preload_libraries)$' then quote_literal(value)
    else coalesce((select string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', ')
      from regexp_matches(value, '"((?:[^"]|"")*)"|([^\s,"]+)', 'g') item), quote_literal('')) end)
  from pg_db_role_setting, unnest(setconfig) setting, split_part(setting, '=', 1) name,
    substr(setting, length(name) + 2) value
  where setdatabase in (0, (select oid from pg_database where datname = 'app')) and setrole in (0, 'app'::regrole)
    and (setdatabase, setrole) <> (0, 0)
  order by setrole, setdatabase, name;
END
exec pg_dump --no-owner --no-privileges "$@"
"""
# The translator needs the owners and the database's settings.
CONVERT_POSTGRES_ARCHIVE = 'exec pg_restore --create -f - "$@"'
LIST_POSTGRES_ARCHIVE = "exec pg_restore -Ft --list"
DESCRIBE_POSTGRES = f"""{_AS_APP} -At -v ON_ERROR_STOP=1 <<'END'
select pg_catalog.string_agg(extname, ' ') from pg_catalog.pg_extension;
select datcollate from pg_catalog.pg_database where datname = 'app';
show search_path;
END
"""

# An extension's tables can have rows of the user, which a dump brings again.
_DISCARD = r"""drop owned by app; create schema if not exists public;
do \$\$ declare each record; begin
  for each in select id::regclass, condition from pg_extension, unnest(extconfig, extcondition) u (id, condition)
    where has_table_privilege(id, 'delete') order by id desc
  loop execute format('delete from %s %s', each.id, each.condition); end loop;
end \$\$"""
# The other arguments are lists of names, which prepare_import.sql describes. It prints the commands that undo it.
# The scripts of PostGIS return to the session's first search path, which must therefore not be empty.
IMPORT_POSTGRES = rf"""admin() {{ PGUSER=postgres PGDATABASE=app psql -XqAt -v ON_ERROR_STOP=1 "$@"; }}
[ $# = 4 ] || {{ echo 'an empty argument was lost on the way' >&2; exit 1; }}
(
export IMPORT_SCRIPT=$$ PGOPTIONS='{_SUPERUSERS} -c search_path=pg_catalog,public'
undo=$(admin -v replace="$1" -v extensions="$2" -v roles="$3" -v parameters="$4" <<'END'
{read_script("prepare_import.sql")}END
)
discard="{_DISCARD}"
result=$({_AS_APP} -v ON_ERROR_STOP=1 -o /dev/null \
  -c "begin; set client_min_messages = error; ${{1:+$discard;}} set client_min_messages = warning" -f -) ||
  case $? in 1 | 3) ;; *) exit {MAY_HAVE_IMPORTED} ;; esac
[ "$result" != '{END_OF_INPUT}' ] || exit 0
[ -z "$undo" ] || admin -c "set search_path = ''; set client_min_messages = error; $undo"
exit 1
)
exit
"""

EXPORT_MARIADB = """MYSQL_PWD=$DATABASE_PASSWORD exec mariadb-dump -S /tmp/mariadb.sock -u app --single-transaction \
  --routines --events --hex-blob --no-tablespaces --default-character-set=utf8mb4 --max-allowed-packet=1G app"""
# MariaDB cannot roll back a change of the schema, so a user with no other rights first tries the dump in a temporary
# database. --binary-mode disables the client's own commands, such as `system` and `source`. The start script also sets
# the two variables, but a server that an earlier version started may still be running.
IMPORT_MARIADB = rf"""fail() {{ echo "$1" >&2; exit 1; }}
admin() {{ mariadb -S /tmp/mariadb.sock -u "$(id -un)" -Ne "$1"; }}
load() {{
  MYSQL_PWD=$DATABASE_PASSWORD mariadb -S /tmp/mariadb.sock -u "$1" --binary-mode --local-infile=0 --skip-reconnect \
    --comments --default-character-set=utf8mb4 --max-allowed-packet=1G "$1" </data/import.sql >/dev/null
}}
(
trap '' PIPE
events="select name from mysql.event where db = 'app'"
[ -n "$1" ] || [ -z "$(admin "show tables from app; select name from mysql.proc where db = 'app'; $events")" ] ||
  fail '{NOT_EMPTY}'
mkdir /tmp/importing 2>/dev/null || fail 'another import is running: wait until it has finished'
discard='drop database if exists orchestr8import; drop user if exists orchestr8import@localhost'
trap 'rm -f /data/import.sql; admin "$discard" || true; rmdir /tmp/importing' EXIT
cat >/data/import.sql
[ "$(tail -n 1 /data/import.sql)" = '{END_OF_INPUT}' ] || fail 'the upload was interrupted'
admin "$discard; create database orchestr8import character set utf8mb4; set global max_allowed_packet = 1 << 30;
  grant all on orchestr8import.* to orchestr8import@localhost identified by '$DATABASE_PASSWORD'"
load orchestr8import
kill -0 $$ && echo '{IRREVERSIBLE}' >&2 || exit 1
admin "$discard; ${{1:+create or replace database app character set utf8mb4}}" && load app &&
  {{ [ -z "$(admin "$events")" ] || admin 'set global event_scheduler = on'; }} || exit {MAY_HAVE_IMPORTED}
)
exit
"""
