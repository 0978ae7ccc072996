ls /data/mariadb/mysql >/dev/null
mariadbd --datadir=/data/mariadb --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid \
  --skip-networking --skip-grant-tables --skip-slave-start &
until mariadb -S /tmp/mariadb.sock -e 'select 1' >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
mariadb -S /tmp/mariadb.sock --quick --default-character-set=utf8mb4 --delimiter=// >/dev/null <<'END'
for t in (
  select replace(table_schema, '`', '``') as db, replace(table_name, '`', '``') as name from information_schema.tables
  where table_type not like '%VIEW' and table_schema <> 'performance_schema'
) do execute immediate concat('select * from `', t.db, '`.`', t.name, '`'); end for //
END
