"""The part of a PostgreSQL upgrade that copies a database without running the application's code as the superuser.

A restore evaluates constraints, generated columns, index expressions and even constants, and a function can undo
`SET ROLE`. Each database is therefore restored in three phases:

1. The superuser restores the objects of superusers, with their data and privileges. No other code exists yet.
2. Each other owner's objects are restored by its proxy, a temporary role with its own connection. A proxy owns no
   schema or database, so its code cannot replace the objects of phase 1.
3. The superuser gives those objects to their owners, and restores the entries that evaluate nothing, such as grants.
   It then refreshes the materialized views, whose rows may depend on who reads them. PostgreSQL runs each query as
   the view's owner, in a mode that cannot change roles.

OBSTACLES only predicts failures. The phases stay safe if the application changes the database after that check.
"""

from __future__ import annotations

_OWNED_CATALOGS = (
    ("pg_class", "relowner", "relnamespace"),
    ("pg_type", "typowner", "typnamespace"),
    ("pg_proc", "proowner", "pronamespace"),
    ("pg_operator", "oprowner", "oprnamespace"),
    ("pg_opclass", "opcowner", "opcnamespace"),
    ("pg_opfamily", "opfowner", "opfnamespace"),
    ("pg_collation", "collowner", "collnamespace"),
    ("pg_conversion", "conowner", "connamespace"),
    ("pg_ts_config", "cfgowner", "cfgnamespace"),
    ("pg_ts_dict", "dictowner", "dictnamespace"),
    ("pg_statistic_ext", "stxowner", "stxnamespace"),
)
_TABLE_PARTS = (
    ("pg_constraint", "conrelid"),
    ("pg_attrdef", "adrelid"),
    ("pg_rewrite", "ev_class"),
    ("pg_trigger", "tgrelid"),
    ("pg_policy", "polrelid"),
)
_OBJECTS = "\n  union all ".join(
    [f"select tableoid, oid, {owner}, {schema} from {catalog}" for catalog, owner, schema in _OWNED_CATALOGS]
    + [
        f"select p.tableoid, p.oid, relowner, relnamespace from {catalog} p join pg_class c on c.oid = {table}"
        for catalog, table in _TABLE_PARTS
    ]
)

# A role that can become a superuser has no proxy. `objects` has the objects of the other roles, except for members of
# extensions. A cast has no owner, so it counts as an object of its type's owner. `needs` has the privileges on schemas
# that restoring the objects takes. A proxy gets more of them than its owner only outside the superusers' schemas.
# The planner underestimates `objects`, and its nested loops would take quadratic time.
_WITH = rf"""set enable_nestloop = off; set jit = off;
with roles as (
  select oid, rolname, rolbypassrls, case when not exists
    (select from pg_roles s where rolsuper and pg_has_role(r.oid, s.oid, 'member'))
    then 'orchestr8_restore_' || oid end as proxy from pg_roles r
), objects as (
  select distinct on (class, id) class, id, owner, nsp, rolname, proxy from ({_OBJECTS}
  union all select c.tableoid, c.oid, typowner, typnamespace from pg_constraint c join pg_type t on t.oid = contypid
  union all select c.tableoid, c.oid, typowner, typnamespace from pg_cast c
    join pg_type t on t.oid in (castsource, casttarget)
  ) o (class, id, owner, nsp) join roles r on r.oid = owner join pg_namespace n on n.oid = nsp
  where proxy is not null and nspname !~ '^pg_(toast|temp)'
    and not exists (select from pg_depend where (classid, objid, deptype) = (class, id, 'e'))
), owners as (
  select * from roles where oid in (select owner from objects)
), needs as (
  select o.rolname, o.proxy, nsp, privilege,
    r.proxy is not null or has_schema_privilege(owner, nsp, privilege) as is_allowed
  from (
    select owner, nsp, unnest(array['create', 'usage']) as privilege from objects
    union select o.owner, used.nsp, 'usage' from objects o join pg_depend on (classid, objid) = (o.class, o.id)
      join objects used on (used.class, used.id) = (refclassid, refobjid)
  ) wanted join owners o on o.oid = owner join pg_namespace n on n.oid = nsp join roles r on r.oid = nspowner
)
"""

# The constructors of a range type belong to the superuser, but are created with the type.
OBSTACLES = rf"""{_WITH}
select distinct 'obstacle ' || left(regexp_replace(format('%s of database %I (%s)',
  pg_describe_object(class, id, 0), current_database(), reason), '[[:cntrl:]]', '?', 'g'), 300)
from (
  select classid, objid, format('a superuser owns it, but it uses %s: change its owner to %I',
      pg_describe_object(class, id, 0), rolname)
    from pg_depend d join objects on (class, id) = (refclassid, refobjid)
    where deptype in ('n', 'a') and classid <> 'pg_publication_rel'::regclass
      and not exists (select from objects where (class, id) = (classid, objid))
      and not exists (select from pg_depend i where (i.classid, i.objid) = (d.classid, d.objid)
        and i.classid = 'pg_proc'::regclass and i.deptype = 'i')
      and (pg_identify_object(classid, objid, 0)).identity !~ '\mpg_(toast|temp)'
  union all select 'pg_namespace'::regclass, nsp, format('%I has objects there: grant %s on schema %s to %1$I',
    rolname, privilege, nsp::regnamespace) from needs where not is_allowed
  union all select class, id, 'only a superuser can create it: change its owner to postgres' from objects
    where class in ('pg_opclass'::regclass, 'pg_opfamily'::regclass) or class = 'pg_proc'::regclass and id in (
      select p.oid from pg_proc p join pg_language l on l.oid = prolang
      where (proleakproof or not lanpltrusted) and prokind <> 'a' and prosrc !~ '^(multi)?range_constructor')
  union all select class, id, format('it inherits from %s: give both the same owner', inhparent::regclass)
    from objects join pg_inherits on (class, id) = ('pg_class'::regclass, inhrelid)
    join pg_class p on p.oid = inhparent where relowner <> owner and relkind not in ('i', 'I')
) found (class, id, reason) order by 1;
"""

# Prints "PHASE ROLE ID" for each line of a dump's listing, which is "ID; CATALOG OID KIND SCHEMA NAME OWNER". A name
# can imitate the start of an owner that contains a space, so an owner with a proxy wins. Apart from a refresh, the
# kinds and catalogs that are named here have no expression that a restore evaluates.
_PLAN = rf"""\set listing `cat listing`
{_WITH}, entries as (
  select n, split_part(line, ';', 1) as entry, split_part(line, ' ', 2)::oid::regclass::text as catalog,
    substring(line from '^\S+ 0 0 (.*)') as kind, line ~ '^\S+ 0 \d+ MATERIALIZED VIEW DATA ' as is_refresh, coalesce(
      (select proxy from roles where right(line, length(rolname) + 1) = ' ' || translate(rolname, E'\n\r', '  ')
        and proxy is not null order by length(rolname) desc limit 1),
      case when split_part(line, ' ', 2)::oid = 'pg_cast'::regclass then
        (select proxy from objects where (class, id) = ('pg_cast'::regclass, split_part(line, ' ', 3)::oid)) end
    ) as proxy
  from regexp_split_to_table(:'listing', '\n') with ordinality l (line, n) where line ~ '^[0-9]'
)
select case
  when catalog in ('pg_default_acl', 'pg_publication_rel') or kind ~ '^COMMENT - CAST ' then '3 postgres '
  when proxy is null or kind ~ '^(USER MAPPING|DATABASE PROPERTIES|(ACL|COMMENT|SECURITY LABEL) - DATABASE) '
    or catalog ~ '^pg_(database|namespace|language|largeobject.*|publication.*|foreign_server)$' then '1 postgres '
  when is_refresh or kind ~ '^(ACL|COMMENT|SECURITY LABEL) ' then '3 postgres '
  else '2 ' || proxy || ' ' end || entry
from entries order by n;
"""

# Writes the patterns of each proxy's tables, in which a wildcard stands for a newline, and the SQL around the phases.
# Event triggers are off in between, because they would run code that can use the other owners' objects. A function may
# set a parameter of an extension that is not loaded yet, which takes a privilege.
# A dump omits the owners of extensions, and no command sets them, so the catalogs are updated. The members of an
# extension stay with the superuser.
_STEPS = rf"""\o tables
{_WITH} select proxy || ' ' || replace(format('"%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""')),
    E'\n', '"?"')
  from objects join pg_class c on (class, id) = (c.tableoid, c.oid) join pg_namespace n on n.oid = nsp
  where relkind in ('r', 'p', 'S');
\o begin.sql
select format('alter event trigger %I disable;', evtname) from pg_event_trigger;
select format('alter database %I connection limit -1;', current_database());
{_WITH} select format('create role %s login %s; grant connect on database %I to %1$s;',
  proxy, case when rolbypassrls then 'bypassrls' end, current_database()) from owners;
\o grants.sql
{_WITH} select format('grant %s on schema %s to %s;', privilege, nsp::regnamespace, proxy) from needs where is_allowed
  union select format('grant references on %s to %s;', confrelid::regclass, proxy)
    from objects join pg_constraint c on (class, id) = (c.tableoid, c.oid) where contype = 'f'
  union select format('grant set on parameter %I to %s;', split_part(setting, '=', 1), proxy)
    from objects join pg_proc p on (class, id) = (p.tableoid, p.oid), unnest(proconfig) setting
    where setting ~ '^[^=]*\.'
  union select format('grant %s to %s;', privilege, proxy) from owners o, lateral (
    select format('usage on schema %I', nspname) from pg_namespace where has_schema_privilege(o.oid, oid, 'usage')
    union all select 'select on ' || oid::regclass from pg_class where relowner <> o.oid and oid >= 16384
      and relkind in ('r', 'p', 'v', 'm', 'f') and has_table_privilege(o.oid, oid, 'select')
    union all select format('select (%I) on %s', attname, attrelid::regclass) from pg_attribute
      join pg_class c on c.oid = attrelid where relowner <> o.oid and c.oid >= 16384
      and attacl is not null and has_column_privilege(o.oid, attrelid, attnum, 'select')
    union all select 'execute on routine ' || oid::regprocedure from pg_proc
      where proacl is not null and proowner <> o.oid and has_function_privilege(o.oid, oid, 'execute')
    union all select 'usage on type ' || oid::regtype from pg_type
      where typacl is not null and has_type_privilege(o.oid, oid, 'usage')
    union all select format('usage on language %I', lanname) from pg_language
      where lanacl is not null and has_language_privilege(o.oid, oid, 'usage')
    union all select format('usage on foreign server %I', srvname) from pg_foreign_server
      where has_server_privilege(o.oid, oid, 'usage')
  ) held (privilege);
\o reassign.sql
{_WITH} select format('reassign owned by %s to %I; drop owned by %1$s; drop role %1$s;', proxy, rolname) from owners;
\o end.sql
select format($q$with changed (class, id, owner) as (
    update pg_extension e set extowner = r.oid from pg_roles r where extname = %L and rolname = %L
    returning e.tableoid, e.oid, r.oid
  ) insert into pg_shdepend (dbid, classid, objid, objsubid, refclassid, refobjid, deptype)
    select oid, class, id, 0, 'pg_authid'::regclass, owner, 'o' from changed, pg_database
    where datname = current_database() and owner >= 16384;$q$, extname, rolname)
  from pg_extension join pg_roles r on r.oid = extowner where rolname <> 'postgres';
select format('alter database %I connection limit %s;', datname, datconnlimit) from pg_database
  where datname = current_database();
select format('alter event trigger %I enable %s;', evtname,
  case evtenabled when 'A' then 'always' when 'R' then 'replica' end) from pg_event_trigger where evtenabled <> 'D';
"""

# Only the last few lines of the log reach the user, and the failed command alone can be longer than that.
_SUMMARIZE_ERRORS = r"""
/^(pg_restore: error|DETAIL|CONTEXT|Command was):/ && shown++ < 4 { print substr($0, 1, 300) }
/ERROR: .* does not exist/ { is_missing = 1 }
/^CONTEXT: .*function/ { is_in_function = 1 }
END { if (is_missing && is_in_function) print "A restore runs functions with an empty search_path. " \
  "In that function, qualify the name with its schema, as in public.NAME, and try again" }
"""

# `dump_schema` saves the schema of $PGDATABASE and the plan for restoring it in the working directory. Its arguments
# are for pg_dump. The database's name is never an argument, where it could pass for a connection string.
DUMP_SCHEMA = rf"""plan() {{
  pg_restore -l "$@" schema >listing
  sql <<'END'
{_PLAN}END
}}
dump_schema() {{
  case $PGDATABASE in postgres | template1) ;; *) echo --create ;; esac >create
  pg_dump -Fc -Z0 -f schema "$@"
  plan --section=pre-data $(cat create) >before
  plan --section=post-data >after
  sql <<'END'
{_STEPS}END
}}
"""

# `restore_database` restores the files of `dump_schema`. Its argument is `restore_data`, which reads from the server in
# /sockets, or `true` for no data. The grants run twice and may fail, because their objects appear gradually.
RESTORE_DATABASE = rf"""restore() {{
  pg_restore --exit-on-error -d host=/tmp "$@" 2>errors && return
  status=$?
  awk '{_SUMMARIZE_ERRORS}' errors >&2
  return $status
}}
restore_phase() {{
  awk -v phase="$1" '$1 == phase {{ printf "%s %s", ($2 == role ? "" : "\n" $2), $3; role = $2 }} END {{ print "" }}' \
    "$2" >runs
  shift 2
  while read -r role entries; do
    printf '%s\n' $entries >entries
    [ -z "$role" ] || restore -U "$role" -L entries "$@" schema
  done <runs
}}
restore_data() (
  set -f
  IFS='
'
  {{ pg_dump -h /sockets -Fc -Z0 --section=data $(sed -n "$2" tables) || touch failed; }} | restore -U "$1"
  [ ! -e failed ]
)
restore_database() {{
  create=$(cat create)
  ([ -z "$create" ] || PGDATABASE=template1; restore_phase 1 before $create)
  "$1" postgres 's/^[^ ]* /--exclude-table=/p'
  restore_phase 1 after
  sql -f begin.sql
  psql -Xq -f grants.sql 2>/dev/null
  restore_phase 2 before --no-owner
  psql -Xq -f grants.sql 2>/dev/null
  for proxy in $(cut -d ' ' -f 1 tables | sort -u); do "$1" "$proxy" "s/^$proxy /--table=/p"; done
  restore_phase 2 after --no-owner
  sql -f reassign.sql
  restore_phase 3 before
  restore_phase 3 after
  sql -f end.sql
}}
"""
