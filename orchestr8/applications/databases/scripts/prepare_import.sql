-- The superuser's part of an import. It gets only names from the dump, and quotes them:
--   extensions  NAME:SCHEMA of each. It creates the few that need a superuser but give no access to the server.
--   roles       those that row security policies name. They get no login, privileges or members.
--   parameters  the application's own settings, which only a role with a privilege can store.
set search_path = '';
set client_min_messages = error;
begin;
create temporary table undo (step serial, command text);
create temporary table given as select :'replace' <> '' as is_replacing, string_to_array(:'roles', ',') as roles,
  string_to_array(:'parameters', ',') as parameters, array[
    'address_standardizer', 'address_standardizer_data_us', 'earthdistance', 'moddatetime', 'pg_stat_statements',
    'postgis', 'postgis_raster', 'postgis_sfcgal', 'postgis_tiger_geocoder', 'postgis_topology', 'vector'
  ] as harmless;
create temporary table listed as select split_part(item, ':', 1) as name, split_part(item, ':', 2) as place
  from unnest(string_to_array(:'extensions', ',')) item;

-- The script of an extension would find app's functions in the schema of a required extension that already exists.
create temporary table wanted as with missing as (
  select name::text, requires::text[], v.schema::text
  from pg_available_extension_versions v join pg_available_extensions using (name)
  where version = default_version and installed_version is null
    and not exists (select from pg_extension where extname = any(requires) and extname <> 'plpgsql')
), chosen as (
  select missing.* from missing join listed using (name), given where name = any(harmless)
)
select name, coalesce(missing.schema, place, 'public') as place, coalesce(cardinality(requires), 0) as needs
from missing left join listed using (name)
where name in (select name from chosen union select unnest(requires) from chosen);

do $$
declare
  each record;
  settings text[] := (select setconfig from pg_db_role_setting join pg_database d on d.oid = setdatabase
    where datname = 'app' and setrole = 0);
  -- `drop owned by app` must not reach a schema with the superuser's extensions, but app must be able to use it.
  share text := case when to_regrole('pg_database_owner') is null
    then 'alter schema %I owner to postgres; grant all on schema %1$I to public'
    else 'alter schema %I owner to pg_database_owner' end;
begin
  -- The scripts run in new, empty schemas, where they cannot find a function of the application. These schemas have
  -- the final names, because PostGIS writes them into its functions.
  create temporary table places as select place, n.oid as id, 'orchestr8_import_' || n.oid as aside
    from (select place from wanted union select 'public' from wanted) p left join pg_namespace n on nspname = place
    where place !~ '^pg_';
  for each in select * from places loop
    if each.id is not null then
      execute format('alter schema %I rename to %I', each.place, each.aside);
    else
      insert into undo (command) values (format('drop schema %I', each.place));
    end if;
    execute format('create schema %I', each.place);
  end loop;
  -- Some of PostGIS's scripts extend the database's search path, and run the text of the one that app has chosen.
  if exists (select from wanted) then
    alter database app set search_path = public;
  end if;
  for each in select * from wanted where place !~ '^pg_' or place = 'pg_catalog' order by needs, name loop
    execute format('create extension %I schema %I', each.name, each.place);
    set search_path = '';
    insert into undo (command) values (format('drop extension %I', each.name));
  end loop;
  -- PostGIS forbids a move, because it would change the schema's name. This one does not.
  create temporary table requirements as select objid, refobjid from pg_depend join pg_extension e on e.oid = objid
    where classid = e.tableoid and refclassid = classid and deptype = 'n' and extname in (select name from wanted);
  update pg_depend set deptype = 'a'
    where classid = 'pg_extension'::regclass and refclassid = classid and (objid, refobjid) in (table requirements);
  for each in select e.oid, extname, extrelocatable, aside from pg_extension e
    join pg_namespace n on n.oid = extnamespace join places on place = nspname where id is not null order by e.oid desc
  loop
    update pg_extension set extrelocatable = true where oid = each.oid;
    execute format('alter extension %I set schema %I', each.extname, each.aside);
    update pg_extension set extrelocatable = each.extrelocatable where oid = each.oid;
  end loop;
  update pg_depend set deptype = 'n'
    where classid = 'pg_extension'::regclass and refclassid = classid and (objid, refobjid) in (table requirements);
  for each in select * from places loop
    if each.id is not null then
      execute format('drop schema %I; alter schema %I rename to %1$I', each.place, each.aside);
    else
      execute format(share, each.place);
    end if;
  end loop;
  if exists (select from wanted) then
    if settings is null then
      alter database app reset all;
    end if;
    update pg_db_role_setting set setconfig = settings
      where setrole = 0 and setdatabase = (select oid from pg_database where datname = 'app');
  end if;

  for each in select distinct nspname, has_schema_privilege('public', n.oid, 'usage') as is_shared
    from pg_namespace n join pg_extension on extnamespace = n.oid, given
    where is_replacing and nspowner = 'app'::regrole and extowner <> nspowner
  loop
    execute format(share, each.nspname);
    insert into undo (command) values (format('alter schema %I owner to app', each.nspname));
    insert into undo (command) select format('revoke all on schema %I from public', each.nspname)
      where not each.is_shared;
  end loop;

  -- A dump has rows for these tables, such as spatial_ref_sys.
  for each in select c.oid::regclass as id,
      case relkind when 'S' then 'update' else 'insert, update, delete' end as privileges
    from pg_extension join listed on name = extname join pg_class c on c.oid = any(extconfig), given
    where extname = any(harmless) and not has_table_privilege('app', c.oid, 'update')
  loop
    execute format('grant %s on %s to app', each.privileges, each.id);
    insert into undo (command) values (format('revoke %s on %s from app', each.privileges, each.id));
  end loop;

  for each in select name from given, unnest(roles) name where not exists (select from pg_roles where rolname = name)
  loop
    execute format('create role %I nologin', each.name);
    insert into undo (command) values (format('drop role %I', each.name));
  end loop;

  if current_setting('server_version_num')::int >= 150000 then
    for each in select name from given, unnest(parameters) name
      where name like 'app.%' and not has_parameter_privilege('app', name, 'set')
    loop
      execute format('grant set on parameter %I to app', each.name);
      insert into undo (command) values (format('revoke set on parameter %I from app', each.name));
    end loop;
  end if;
end $$;
select command || ';' from undo order by step desc;
commit;
