dump() { TZ=UTC LC_ALL=C pg_waldump -p . "$@" 2>/tmp/waldump.log; }
number_of() { echo $((0x$(echo "$1" | cut -c 9-16) * 256 + 0x$(echo "$1" | cut -c 17-24))); }
bytes_of() { echo $((0x${1%/*} * 4294967296 + 0x${1#*/})); }
replay() (
  cd /data/replay
  pg_waldump -V >/dev/null
  first=$(ls 0* | head -n 1) last=$(ls 0* | tail -n 1) size=16777216
  set -- $(dump -r Transaction "$first" "$last" | awk -v until="$(cat until)" -v lsn=none -v end=wal '
    /^rmgr: Transaction [^,]*,[^,]*,[^,]*,[^,]*, desc: COMMIT/ && match($0, /[0-9]+-[0-9]+-[0-9]+ [0-9:.]+/) {
      if (substr($0, RSTART, RLENGTH) > until) { end = "time"; exit }
      match($0, "[0-9A-F]+/[0-9A-F]+, prev"); lsn = substr($0, RSTART, RLENGTH - 6)
    }
    END { print lsn, end }')
  [ $# = 2 ]
  broken=$(grep -E 'error|fatal' /tmp/waldump.log | grep -Eo '[0-9A-F]+/[0-9A-F]+' | head -n 1)
  if [ "$2" = wal ] && [ -n "$broken" ] && [ $(($(bytes_of "$broken") / size + 1)) -lt "$(number_of "$last")" ]; then
    echo "the archived WAL is damaged after $broken: restore the database to an earlier time" >&2
    exit 1
  fi
  [ "$1" != none ] || exit 0
  next=$(dump -t $((0x${first%????????????????})) -s "$1" -n 2 | sed -n '2s|^[^,]*,[^,]*, lsn: \([0-9A-F/]*\),.*|\1|p')
  for file in 0*; do
    length=$(($(bytes_of "${next:-7FFFFFFF/0}") - $(number_of "$file") * size))
    if [ $length -ge $size ]; then
      ln -f "$file" "$PGDATA/pg_wal/$file"
    elif [ $length -gt 0 ]; then
      head -c $length "$file" 1<>"$PGDATA/pg_wal/$file"
      dd if=/dev/null of="$PGDATA/pg_wal/$file" bs=$size seek=1 2>/dev/null
    fi
  done
)
if [ -e /data/replay/until ]; then
  replay
  sync -f /data
  rm /data/replay/until
  sync /data/replay
fi
rm -rf /data/replay
chmod 700 "$PGDATA"
rm -f "$PGDATA/postmaster.pid"
