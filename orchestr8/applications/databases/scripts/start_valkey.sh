umask 077
mkdir -p /data/valkey
exec valkey-server - <<END
dir /data/valkey
appendonly yes
appendfsync always
save ""
requirepass $DATABASE_PASSWORD
END
