ls /data/valkey/appendonlydir/*.manifest >/dev/null
valkey-server --dir /data/valkey --appendonly yes --port 0 --unixsocket /tmp/valkey.sock &
until valkey-cli -s /tmp/valkey.sock dbsize 2>/dev/null | grep -q '^[0-9]'; do kill -0 $!; sleep 0.2; done
