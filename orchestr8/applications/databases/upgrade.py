"""The scripts and objects of a PostgreSQL major upgrade, which master/databases/upgrade.py runs."""

from __future__ import annotations

import copy
import re
from typing import NamedTuple

from orchestr8.api.machinery import quantity
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.growth import round_size
from orchestr8.api.well_known import AUTO_GROW, AUTO_GROW_LIMIT
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.applications.databases.objects import VOLUME, Database, claim_volume, server_container
from orchestr8.applications.databases.postgres_scripts import SUPERUSER_OPTIONS
from orchestr8.applications.databases.restore import DUMP_SCHEMA, OBSTACLES, RESTORE_DATABASE
from orchestr8.applications.databases.scratch import on_node, scratch_container, scratch_pod
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest

_ENGINE = ENGINES[POSTGRES]
_WAL_BYTES = 200 << 20
_COPY_SECONDS = 86_400
_KEPT_ANNOTATIONS = (
    *(backup_policy.SCHEDULE, backup_policy.RETENTION, backup_policy.COMMAND, backup_policy.CONTAINER),
    *(AUTO_GROW, AUTO_GROW_LIMIT),
)

# for_each_database runs a command with PGDATABASE set. It cannot pass a name with a newline, which INSPECT refuses.
_HELPERS = rf"""trap 'exit 1' INT TERM
export PGUSER=postgres PGDATABASE=template1 PGCLIENTENCODING=UTF8 PGOPTIONS='{SUPERUSER_OPTIONS} -c search_path='
PGOPTIONS="$PGOPTIONS -c statement_timeout=0 -c default_transaction_read_only=off"
sql() {{ psql -XqAt -v ON_ERROR_STOP=1 -v VERBOSITY=terse "$@"; }}
for_each_database() {{
  names=$(sql -h "$1" -c "select datname from pg_database where datallowconn and datname !~ '\n' order by 1")
  shift
  printf '%s\n' "$names" | while IFS= read -r PGDATABASE; do "$@" </dev/null; done
}}
run() {{ printf '%s\n' "$2" | sql -h "$1"; }}
in_each_database() {{ for_each_database "$1" run "$@"; }}
"""

# A dump omits all of these obstacles, or cannot restore them.
INSPECT = (
    _HELPERS
    + rf"""sql <<'END'
select 'version ' || current_setting('server_version_num')::int / 10000;
select 'size ' || sum(pg_database_size(oid)) from pg_database;
select 'obstacle the prepared transaction ' || gid from pg_prepared_xacts;
select 'obstacle the replication slot ' || slot_name from pg_replication_slots;
select 'obstacle the subscription ' || subname from pg_subscription;
select 'obstacle the tablespace ' || spcname from pg_tablespace where spcname !~ '^pg_';
select 'obstacle the closed database ' || datname from pg_database where not datallowconn and datname <> 'template0';
select format('obstacle the database %s (rename it without line breaks)', translate(datname, E'\n\r', '??'))
  from pg_database where datname ~ '[\n\r]';
END
checks=$(cat <<'END'
select 'extension ' || extname from pg_extension;
{OBSTACLES}END
)
in_each_database "$PGHOST" "$checks"
"""
)

# Prints the archive that _PREPARE restores as a trial. From version 16, a membership's grantor needs more rights.
EXPORT_SCHEMAS = rf"""{_HELPERS}{DUMP_SCHEMA}cd "$(mktemp -d)"
trap 'rm -rf "$PWD"' EXIT
export_schema() (
  cd "$(mktemp -d database.XXXXXX)"
  printf %s "$PGDATABASE" >name
  dump_schema --schema-only --lock-wait-timeout=30s
)
for_each_database "$PGHOST" export_schema
pg_dumpall -l template1 --globals-only --no-role-passwords >roles.sql
sed -i '/^GRANT /s/ GRANTED BY .*;$/;/' roles.sql
cp "$PGDATA/postgresql.conf" "$PGDATA/postgresql.auto.conf" "$PGDATA/pg_hba.conf" "$PGDATA/pg_ident.conf" .
tar -czf - .
"""
RECEIVE_SCHEMAS = 'file=$(mktemp); cat >"$file"; gzip -t <"$file"; mv "$file" /tmp/schemas.tgz'

# Both functions take the new data directory and the directory with the old settings. An extension may need its library
# and its settings during the restore, but its background workers must not change the copy.
_NEW_SERVER = rf"""{_HELPERS}{RESTORE_DATABASE}cd /tmp
fail() {{ echo "$1" >&2; exit 1; }}
start_with_roles() {{
  for file in postgresql.conf postgresql.auto.conf; do
    sed -En '/^ *(shared_preload_libraries|max_locks_per_transaction|[a-z0-9_]+\.)/p' "$2/$file" >>"$1/$file"
  done
  chmod 700 "$1"
  pg_ctl start -s -w -D "$1" -l /tmp/server.log -o "-h '' -k /tmp -c fsync=off -c wal_level=minimal -c autovacuum=off \
    -c max_wal_senders=0 -c max_wal_size=96MB -c max_locks_per_transaction=512 -c max_worker_processes=0" ||
    fail "$(tail -n 4 /tmp/server.log)"
  LC_ALL=C sed '1,/^ALTER ROLE postgres /{{/^CREATE ROLE postgres;$/d;}}' roles.sql | sql >/dev/null
}}
stop_with_settings() {{
  cp "$2/postgresql.auto.conf" "$2/pg_ident.conf" "$2/pg_hba.conf" "$1"
  errors=$(sql -c "select 'pg_hba.conf: ' || error from pg_hba_file_rules where error is not null")
  [ -z "$errors" ] || fail "$errors"
  pg_ctl stop -s -w -t 3600 -D "$1"
  postgres -D "$1" -C port >/dev/null
}}
"""

_PREPARE = (
    _NEW_SERVER
    + r"""for second in $(seq 600); do [ -e schemas.tgz ] || sleep 1; done
[ -e schemas.tgz ] || fail "the leader did not send the database's schema"
found=$(postgres -V | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
[ "$found" = "$VERSION" ] || fail "the image has PostgreSQL $found, not $VERSION"
free=$(df -Pm /data | awk 'NR == 2 { print $4 }')
[ "$free" -ge "$NEEDED_MIB" ] || fail "the copy needs $NEEDED_MIB MiB, but the new volume has only $free MiB free"
initdb -D /data/prepared -N -U postgres -E UTF8 -A trust >/tmp/log 2>&1 || fail "$(cat /tmp/log)"
echo 'select name from pg_available_extensions' | postgres --single -D /data/prepared template1 >/tmp/found 2>&1
printf '%s\n' "$EXTENSIONS" | while IFS= read -r name; do
  grep -qF "name = \"$name\"" /tmp/found || fail "the image lacks the extension $name: choose another with --image"
done
cd "$(mktemp -d)"
tar -xzf /tmp/schemas.tgz
cp -R /data/prepared /data/trial
start_with_roles /data/trial .
for directory in database.*; do (cd "$directory"; PGDATABASE=$(cat name); restore_database true); done
stop_with_settings /data/trial .
rm -rf /data/trial
"""
)

# Without a network or background workers, nothing can write to the old server.
_SERVE_OLD = r"""chmod 700 "$PGDATA"
echo 'local all all trust' >/tmp/hba.conf
exec postgres -h '' -k /sockets -c hba_file=/tmp/hba.conf -c max_worker_processes=0 -c autovacuum=off
"""

# The sum of the rows' hashes does not depend on their order. The columns are sorted, because a dump can reorder
# inherited ones. Generated columns are left out, because the new version computes them, and may stem words differently.
# The new server gets a pg_hba.conf that rejects every client, until OPEN replaces it.
# ANALYZE evaluates index expressions as the table's owner, in a mode that cannot change roles.
_COPY = (
    _NEW_SERVER
    + DUMP_SCHEMA
    + r"""summary=$(cat <<'END'
set timezone = 'UTC'; set datestyle = 'ISO'; set intervalstyle = 'postgres'; set extra_float_digits = 3;
set bytea_output = 'hex';
select 'databases ' || string_agg(datname, ' ' order by datname) from pg_database;
select 'roles ' || string_agg(rolname, ' ' order by rolname) from pg_roles where rolname !~ '^pg_';
select format('sequence %I.%I.%I: %s', current_database(), schemaname, sequencename, last_value)
  from pg_sequences order by schemaname, sequencename;
select format('large object %s: %s', oid, md5(lo_get(oid))) from pg_largeobject_metadata order by oid;
select format(
    $q$select %L || count(*) || ' rows, checksum ' ||
      coalesce(sum(('x' || left(md5(row(%s)::text), 15))::bit(60)::bigint), 0) from only %s$q$,
    format('table %I.%s: ', current_database(), c.oid::regclass),
    (select string_agg(quote_ident(attname), ',' order by attname) from pg_attribute
      where attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = ''),
    c.oid::regclass)
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
  where relkind = 'r' and nspname !~ '^pg_' and nspname <> 'information_schema'
    and not exists (select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')
  order by nspname, relname \gexec
END
)
mv /data/prepared /data/copying
copy_database() {
  (PGHOST=/sockets; dump_schema --section=pre-data --section=post-data)
  restore_database restore_data
}
until pg_isready -q -h /sockets; do sleep 0.1; done
in_each_database /sockets "$summary" >/tmp/old &
pg_dumpall -h /sockets -l template1 --globals-only >/tmp/roles.sql
start_with_roles /data/copying /old/postgres
for_each_database /sockets copy_database
in_each_database /tmp "$summary" >/tmp/new
wait $!
if [ "$(md5sum </tmp/old)" != "$(md5sum </tmp/new)" ]; then
  echo 'the copy differs from the original:' >&2
  grep -vxFf /tmp/new /tmp/old | head -n 5 >&2
  exit 1
fi
in_each_database /tmp analyze
stop_with_settings /data/copying /old/postgres
mv /data/copying/pg_hba.conf /data/copying/pg_hba.open
printf '%s\n' 'local all all reject' 'host all all all reject' >/data/copying/pg_hba.conf
mv /data/copying "$PGDATA"
initdb --sync-only >/dev/null
sync /data
"""
)

OPEN = r"""cd "$PGDATA"
[ ! -e pg_hba.open ] || mv pg_hba.open pg_hba.conf
sync .
pg_ctl reload -s
for attempt in $(seq 100); do
  psql -XqwU postgres -c '' template1 2>&1 | grep -q 'rejects connection' || exit 0
  sleep 0.1
done
exit 1
"""


class ServerFacts(NamedTuple):
    """The output of INSPECT."""

    version: int
    size_bytes: int
    extensions: tuple[str, ...]
    obstacles: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> ServerFacts:
        """Raises BadRequest. A user's pod chooses the text."""

        def values(key: str, pattern: str = "[ -~]{1,200}") -> tuple[str, ...]:
            return tuple(dict.fromkeys(re.findall(f"^{key} ({pattern})$", text, re.MULTILINE)))

        versions, sizes = values("version", "[0-9]{1,3}"), values("size", "[0-9]{1,18}")
        if not versions or not sizes:
            raise BadRequest("the database did not report its version and size")
        return cls(int(versions[0]), int(sizes[0]), values("extension"), values("obstacle", ".{1,300}"))

    @property
    def remedy(self) -> str:
        """Return the next step for the obstacles. Some of them name their own fix, in parentheses."""
        has_fix = [" (" in each for each in self.obstacles]
        if not any(has_fix):
            return "remove that, and try again"
        return f"make the change in parentheses, {'' if all(has_fix) else 'remove the other objects, '}and try again"

    @property
    def needed_bytes(self) -> int:
        return self.size_bytes + self.size_bytes // 5 + _WAL_BYTES


def image_for(database: Database, version: int, image: str) -> str:
    """Return the image to upgrade to. Raises BadRequest if the official one may lack something that is in use."""
    if not image and database.image.partition(":")[0] != _ENGINE.image.partition(":")[0]:
        raise BadRequest(f"database {database.name} runs {database.image}: name its new version with --image")
    return image or _ENGINE.image.format(version)


def new_claim(old: Document, name: str, storage_class: str, facts: ServerFacts) -> Document:
    """Return a claim like the old one. It has no backups until its data is complete."""
    capacity = quantity.memory_bytes(old["status"]["capacity"]["storage"])
    size = quantity.format_bytes(max(capacity, round_size(facts.needed_bytes)))
    kept = {key: value for key, value in old["metadata"].get("annotations", {}).items() if key in _KEPT_ANNOTATIONS}
    metadata = {"name": name, "labels": old["metadata"].get("labels", {})}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata | {"annotations": kept | {backup_policy.ENABLED: "false"}},
        "spec": {
            "accessModes": old["spec"]["accessModes"],
            "storageClassName": storage_class,
            "resources": {"requests": {"storage": size}},
        },
    }


def prepare_pod(
    deployment: Document, name: str, owner: Document, new: Database, version: int, facts: ServerFacts, node: str
) -> Document:
    """Return the pod that checks the image, tries the schema and initializes the new claim, before the stop."""
    container = scratch_container(deployment, _ENGINE, "prepare", new.image, _PREPARE)
    extensions = "\n".join(facts.extensions or ("plpgsql",)).replace("$", "$$")
    values = {"VERSION": version, "NEEDED_MIB": facts.needed_bytes >> 20, "EXTENSIONS": extensions}
    container["env"] += [{"name": variable, "value": str(value)} for variable, value in values.items()]
    volumes = [claim_volume(VOLUME, new.claim)]
    return scratch_pod(deployment, name, owner, containers=[container], volumes=volumes, affinity=on_node(node))


def copy_pod(deployment: Document, name: str, owner: Document, old: Database, new: Database) -> Document:
    """Return the pod that runs both servers, copies the data and compares it."""
    source = scratch_container(deployment, _ENGINE, "old", old.image, _SERVE_OLD, "old") | {"restartPolicy": "Always"}
    target = scratch_container(deployment, _ENGINE, "copy", new.image, _COPY)
    sockets = {"name": "sockets", "mountPath": "/sockets"}
    source["volumeMounts"].append(sockets)
    target["volumeMounts"] += [sockets, {"name": "old", "mountPath": "/old", "readOnly": True}]
    volumes = [claim_volume("old", old.claim), claim_volume(VOLUME, new.claim), {"name": "sockets", "emptyDir": {}}]
    fields = {"initContainers": [source], "containers": [target], "activeDeadlineSeconds": _COPY_SECONDS}
    return scratch_pod(deployment, name, owner, volumes=volumes, **fields)


def serving(deployment: Document, database: Database) -> Document:
    """Return the Deployment with one pod of this image on this claim."""
    result = copy.deepcopy(deployment)
    result["spec"]["replicas"], server_container(result)["image"] = 1, database.image
    volumes = result["spec"]["template"]["spec"]["volumes"]
    volumes[:] = [claim_volume(VOLUME, database.claim) if each["name"] == VOLUME else each for each in volumes]
    return result
