if [ ! -d /data/mariadb ]; then
  rm -rf /data/new
  mariadb-install-db --datadir=/data/new --skip-test-db --skip-name-resolve \
    --auth-root-authentication-method=socket --auth-root-socket-user="$(id -un)" >/dev/null
  sync -f /data/new
  mv /data/new /data/mariadb
  sync /data
fi
if mariadb-tzinfo-to-sql /usr/share/zoneinfo >/tmp/zones.sql 2>/dev/null &&
  [ "$(md5sum </tmp/zones.sql)" != "$(cat /data/mariadb/zones.md5 2>/dev/null)" ]; then
  mariadbd --datadir=/data/mariadb --socket=/tmp/setup.sock --pid-file=/tmp/mariadb.pid \
    --skip-networking --skip-grant-tables --skip-slave-start --default-time-zone=SYSTEM &
  until mariadb -S /tmp/setup.sock -e 'select 1' >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
  mariadb -S /tmp/setup.sock mysql </tmp/zones.sql && md5sum </tmp/zones.sql >/data/mariadb/zones.md5
  kill $!
  wait $!
fi
rm -f /tmp/zones.sql /data/import.sql
cat >/tmp/init.sql <<END
create database if not exists app character set utf8mb4;
create user if not exists app identified by '$DATABASE_PASSWORD';
alter user app identified by '$DATABASE_PASSWORD';
grant all on app.* to app;
END
exec mariadbd --datadir=/data/mariadb --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid \
  --bind-address='*' --skip-name-resolve --init-file=/tmp/init.sql --max-allowed-packet=1G --event-scheduler=ON
