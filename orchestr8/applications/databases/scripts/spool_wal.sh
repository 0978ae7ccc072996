[ -e /data/wal/position ] || exit 0
free=$(df -Pm /data | awk 'NR == 2 { print $4 }') used=$(($(ls /data/wal | grep -c '^0') * 16))
if [ "$free" -lt 64 ]; then
  rm -f /data/wal/0*
elif [ $used -lt "$free" ] && [ $used -lt 4096 ]; then
  cp -p "$1" /data/wal/new && sync /data/wal/new && mv /data/wal/new "/data/wal/$2" || rm -f /data/wal/new
fi
exit 0
