# Keeps HAProxy running with the newest configuration that it takes.
#
# usage: supervisor.sh CONFIG DATA RUN
#   CONFIG  the mounted Secret: `version` and `routes.tar.gz`
#   DATA    outlives the container, and holds the last archive that was served
#   RUN     for sockets and unpacked files
#
# Each configuration gets a new process, which takes the listening sockets from the one before. Only when it runs is
# the old one told to finish what is open, so a refusal disturbs nobody. `orchestr8 status` reads the lines "proxy: ...".

config=$1 data=$2
export RUN=$3 ADDRESS=${ADDRESS:-0.0.0.0}
look_seconds=${LOOK_SECONDS:-0.1}
rest_seconds=${REST_SECONDS:-1}  # between two reloads
looks_until_retry=50
looks_until_update=${LOOKS_UNTIL_UPDATE:-600}
old_processes_max=${OLD_PROCESSES_MAX:-100}
authorities=/etc/ssl/certs/ca-certificates.crt
[[ $ADDRESS == 0.0.0.0 && -e /proc/net/if_inet6 ]] && export IPV6=1
[[ -s $authorities ]] && export AUTHORITIES=$authorities

current='' old=() tried='' refusal='' looks=0 quiet_looks=0
umask 077
rm -f "$RUN/never"
mkfifo "$RUN/never"
exec 3>&1 4<>"$RUN/never"

pause() { read -r -t "$1" -u 4; }  # unlike sleep, it starts no process

# Starts a process for the archive $1, or sets `refusal`.
start() {
    local line
    refusal=''
    rm -rf "$RUN/files"
    mkdir "$RUN/files"
    if tar -xzf "$1" -C "$RUN/files" 2>"$RUN/errors" &&
        haproxy -D -C "$RUN/files" -f haproxy.cfg -p "$RUN/pid" ${current:+-x "$RUN/admin"} >"$RUN/errors" 2>&1; then
        [[ $current ]] && kill -USR1 "$current" && old+=("$current")
        read -r current <"$RUN/pid"
        return 0
    fi
    while read -r line; do
        refusal=${line#*) : }
        [[ $line == '[ALERT]'* ]] && break
    done <"$RUN/errors"
    refusal=${refusal:-haproxy has ended without a word}
    return 1
}

forget_ended() {
    local pid running=()
    for pid in "${old[@]}"; do kill -0 "$pid" 2>/dev/null && running+=("$pid"); done
    old=("${running[@]}")
}

# Tells whether the program or a library that the current process runs has been replaced, as by `apt upgrade`.
is_outdated() {
    local line
    while read -r line; do
        [[ $line == *' r-xp '*' (deleted)' ]] && return 0
    done <"/proc/$current/maps"
    return 1
}

reload() {
    local why
    if cp "$config/routes.tar.gz" "$data/new.tar.gz" && start "$data/new.tar.gz"; then
        sync "$data/new.tar.gz" && mv "$data/new.tar.gz" "$data/good.tar.gz"
        ((${#old[@]} > old_processes_max)) && kill "${old[0]}"
    else
        why=${refusal:-the archive cannot be copied}
        [[ ! $current && -e $data/good.tar.gz ]] && start "$data/good.tar.gz"
        refusal=$why
    fi
}

finish() {
    [[ $current ]] && kill -USR1 "$current" && old+=("$current")
    while forget_ended && ((${#old[@]})); do pause "$look_seconds"; done
    exit 0
}
trap 'stopping=1' TERM INT

until [[ $stopping ]]; do
    if [[ $current ]] && ! kill -0 "$current" 2>/dev/null; then
        echo "proxy: process $current has ended, and is started again"
        current='' tried=''
    fi
    forget_ended
    if [[ $current && ! $refusal ]] && ((++quiet_looks % looks_until_update == 0)) && is_outdated; then
        echo "proxy: HAProxy or a library of it has been updated"
        tried=''
    fi
    read -r version <"$config/version"
    # What is refused is tried again, since a port may have become free, and said again, since logs move on.
    if [[ $version != "$tried" ]] || { [[ $refusal ]] && ((++looks >= looks_until_retry)); }; then
        [[ $version == "$tried" ]] || since=$EPOCHSECONDS
        tried=$version looks=0
        reload
        if [[ $refusal ]]; then
            echo "proxy: refuses $version since $since: $refusal"
        else
            echo "proxy: serves $version"
        fi
        pause "$rest_seconds"
    else
        pause "$look_seconds"
    fi
done
finish
