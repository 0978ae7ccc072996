# Unpacks the archive below once, into a cache that only this user can write, and runs the program in it.
# Variables are prefixed so that they cannot overwrite one that the caller has exported to the program.
o8_fail() {
  printf 'error: %s\nnext:  %s\n' "$1" "$2" >&2
  exit 1
}

o8_is_there() {
  [ -O "$o8_tree" ] && [ ! -L "$o8_tree" ] && [ -x "$o8_tree/bin/orchestr8" ]
}

o8_unpack() {
  [ "$(uname -sm)" = "Linux @ARCHITECTURE@" ] ||
    o8_fail "this file is for Linux @ARCHITECTURE@, and the host is $(uname -sm)" "take the file for this host"
  [ "$(head -n 1 <"$0" 2>/dev/null)" = '#!/bin/sh' ] ||
    o8_fail "orchestr8 cannot be run from a pipe" "save it as a file and run that"
  umask 022
  o8_new=$(mktemp -d "$o8_cache/.new.XXXXXX") || o8_fail "$o8_cache cannot be written" "$o8_elsewhere"
  trap 'rm -rf "$o8_new"' EXIT
  trap 'exit 130' HUP INT TERM
  printf 'unpacking orchestr8 into %s (first run only)\n' "$o8_cache" >&2
  # From here on, read only the copy, which other users cannot modify.
  cat <"$0" >"$o8_new/orchestr8" || o8_fail "$o8_cache has no room" "$o8_elsewhere"
  [ "$(tail -n +@FIRST_LINE@ "$o8_new/orchestr8" | sha256sum)" = "@SHA256@  -" ] ||
    o8_fail "this file is cut off or changed" "copy or download it again"
  tail -n +@FIRST_LINE@ "$o8_new/orchestr8" | gzip -dc | tar -xomf - -C "$o8_new" 2>/dev/null ||
    o8_fail "it cannot be unpacked into $o8_cache, which takes tar, gzip and 300 MB" "$o8_elsewhere"
  chmod 755 "$o8_new" "$o8_new/orchestr8"
  [ -x "$o8_new/bin/orchestr8" ] || o8_fail "programs in $o8_cache may not be run (noexec)" "$o8_elsewhere"
  sync -f "$o8_new" 2>/dev/null
  # If two first runs race, one rename wins and both use its tree.
  mv -T "$o8_new" "$o8_tree" 2>/dev/null || o8_is_there ||
    o8_fail "$o8_tree is damaged or belongs to another user" "remove it"
  touch "$o8_tree"
  cd "$o8_cache" && ls -t | grep '^[0-9].*-[0-9a-f]\{12\}$' | tail -n +4 | while read -r o8_old; do rm -rf "./$o8_old"; done
}

o8_elsewhere="set XDG_CACHE_HOME to another directory that you own"
o8_cache=
# Root owns /var/cache. Skip directories of other users, such as the home that `sudo -E` leaves set.
for o8_base in "${XDG_CACHE_HOME-}" /var/cache "${HOME:+$HOME/.cache}"; do
  case $o8_base in /*) ;; *) continue ;; esac
  [ -e "$o8_base" ] || [ "$o8_base" = /var/cache ] || { [ -O "${o8_base%/*}/" ] && mkdir -m 700 "$o8_base" 2>/dev/null; }
  [ -O "$o8_base" ] || continue
  [ -e "$o8_base/orchestr8" ] || mkdir -m 700 "$o8_base/orchestr8" 2>/dev/null
  [ -O "$o8_base/orchestr8" ] && [ ! -L "$o8_base/orchestr8" ] && o8_cache=$o8_base/orchestr8 && break
done
[ -n "$o8_cache" ] || o8_fail "there is no cache of your own to unpack orchestr8 @VERSION@ into" "$o8_elsewhere"
o8_tree=$o8_cache/@NAME@
o8_is_there || (chmod 700 "$o8_cache"; o8_unpack) || exit
exec "$o8_tree/bin/orchestr8" "$@"
