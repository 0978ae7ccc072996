set +e
setting() {
  cat "/etc/orchestr8/$1.toml" "/etc/orchestr8/$1.d/"*.toml 2>/dev/null | awk -F "[\"']" -v section="[$1]" -v key="$2" '
    /^[ \t]*\[/ { inside = index($0, section) }
    inside && $1 ~ "^[ \t]*" key "[ \t]*=" { value = $2 }
    END { print value }'
}
echo "host_name=$(uname -n)"
echo "architecture=$(uname -m)"
echo "connection=$SSH_CONNECTION"
echo "addresses=$(hostname -I 2>/dev/null || ip -o address | awk -F '[ /]+' '{ printf "%s ", $4 }')"
test -d /run/systemd/system && echo systemd=yes
test -e /etc/systemd/system/orchestr8-master.service && echo units=yes
awk '{ print "os." $0 }' /etc/os-release 2>/dev/null
systemctl is-enabled --quiet firewalld.service 2>/dev/null && echo firewall=firewalld
test -e /usr/sbin/ufw && grep -qs ^ENABLED=yes /etc/ufw/ufw.conf && echo firewall=ufw
systemctl is-active --quiet firewalld.service 2>/dev/null && echo firewall=firewalld
state=/var/lib/orchestr8
echo "restored_from=$(cat $state/master/restored-from 2>/dev/null)"
if ! test -e /etc/orchestr8/master.d/10-join.toml; then
  test -e $state/master/up.toml && echo up=yes
  # The first release's `up` left no record, and no settings.
  test -e $state/master/pki/ca.crt && { test -e $state/worker/pki/tls.crt || ! test -e $state/master/raft; } &&
    ! grep -qsE '^[[:space:]]*(\[members\]|masters[[:space:]]*=)' /etc/orchestr8/*.toml /etc/orchestr8/*.d/*.toml &&
    echo up=yes
fi
case $(readlink -f "$(command -v orchestr8)") in
  /usr/local/lib/orchestr8/*) echo program=yes; echo "file_version=$(readlink /usr/local/lib/orchestr8/current)" ;;
  ?*) echo program=yes ;;
esac
for role in master worker; do
  directory=$(setting $role data_dir)
  directory=${directory:-$state/$role}
  pki=$directory/pki
  test -e "$pki/ca.crt" || continue
  test -e "$pki/ca.key" || test -e "$pki/tls.crt" || continue
  echo "$role.unfinished=$(cat "$directory/setup-unfinished" 2>/dev/null)"
  echo "$role.ca=$(base64 <"$pki/ca.crt" | tr -d '\n')"
  name=$(setting $role name)
  echo "$role.name=${name:-$(cat "${directory%/*}/master/raft/node-id" 2>/dev/null)}"
  echo "$role.unit=$(systemctl is-active orchestr8-$role)"
done
true
