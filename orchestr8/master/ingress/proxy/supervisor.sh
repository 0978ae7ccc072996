# Keeps HAProxy running with the newest configuration that it accepts.
#
# usage: supervisor.sh CONFIG DATA RUN
#   CONFIG  the mounted Secret: `version` and `routes.tar.gz`
#   DATA    outlives the container, and holds the last archive that was served
#   RUN     for sockets and unpacked files
#
# Each configuration gets a new process, which inherits the listening sockets. The old process drains only once the
# new one runs, so a rejected configuration disrupts nothing. `orchestr8 status` reads the "proxy: ..." log lines.
#
# An old process is retired by a signal. A security profile may deny signals between the container's processes. Each
# process then gets a directory of its own and a Lua task that retires it when the directory is removed. If an old
# process cannot be retired at all, the supervisor exits: that stops all of them, and the container restarts.

config=$1 data=$2
export RUN=$3 ADDRESS=${ADDRESS:-0.0.0.0}
look_seconds=${LOOK_SECONDS:-0.1} quiet_seconds=${QUIET_SECONDS:-1}
rest_seconds=${REST_SECONDS:-1}  # between the reloads of a burst
burst_seconds=${BURST_SECONDS:-1}
looks_until_retry=50
looks_until_update=${LOOKS_UNTIL_UPDATE:-60}
old_processes_max=${OLD_PROCESSES_MAX:-100}
export DRAIN_SECONDS=${DRAIN_SECONDS:-30}  # without signals: how long an old process may finish its connections
overdue_seconds=${OVERDUE_SECONDS:-30}  # after that
authorities=/etc/ssl/certs/ca-certificates.crt
[[ $ADDRESS == 0.0.0.0 && -e /proc/net/if_inet6 ]] && export IPV6=1
[[ -s $authorities ]] && export AUTHORITIES=$authorities

current='' alone='' old=() tried='' refusal='' looks=0 quiet_looks=0 burst_until=0
no_signals_since='' generation=0 current_run=$RUN retirer=() deadlines=()
umask 077
rm -f "$RUN/never" "$RUN/wake" "$RUN/alone"
mkfifo "$RUN/never" "$RUN/wake"
exec 3>&1 4<>"$RUN/never" 5<>"$RUN/wake"

pause() { read -r -t "$1" -u 4; }  # unlike sleep, it starts no process

# The worker writes a line when it has updated CONFIG, so an idle proxy need not look often.
wait_for_change() {
    local seconds=$quiet_seconds
    [[ $refusal || ${old[0]} ]] && seconds=$look_seconds
    read -r -t "$seconds" -u 5
}

# Unlike `kill -0`, this works where signals are denied.
is_alive() {
    local stat
    read -r stat 2>/dev/null <"/proc/$1/stat" && [[ ${stat##*) } != Z* ]]
}

choose_how_to_retire() {
    if [[ -s $data/no-signals ]]; then
        read -r no_signals_since <"$data/no-signals"
    else
        pause 0.5 &
        kill -CONT $! 2>/dev/null || no_signals_since=$EPOCHSECONDS
    fi
    [[ $no_signals_since ]] || return 0
    rm -rf "$RUN"/process-*
    retirer=(-f "$RUN/retire.cfg")
    printf 'global\n  lua-load %s\n' "$RUN/retire.lua" >"$RUN/retire.cfg"
    # A stopped frontend accepts nothing, and closes each kept-alive connection after its next response.
    echo '
        core.register_task(function()
            local ENOENT = 2
            repeat
                core.msleep(50)
                local directory, _, code = io.open(os.getenv("RUN"))
                if directory then directory:close() end
            until code == ENOENT
            for _, frontend in pairs(core.frontends) do frontend:stop() end
            for _ = 1, 10 * tonumber(os.getenv("DRAIN_SECONDS")) do
                core.msleep(100)
                if core.get_info().CurrConns == 0 then break end
            end
            os.exit(0)
        end)' >"$RUN/retire.lua"
}

report_no_signals() {
    [[ $no_signals_since && ! $refusal ]] && echo "proxy: cannot signal its processes since $no_signals_since"
}

restart_container() {
    echo "${no_signals_since:-$EPOCHSECONDS}" >"$data/no-signals"
    echo "proxy: process $1 cannot be retired, so the container restarts"
    exit 1
}

retire_current() {
    is_alive "$current" || return 0
    if [[ $no_signals_since ]]; then
        rm -rf "$current_run"
        deadlines[current]=$((SECONDS + DRAIN_SECONDS + overdue_seconds))
    elif ! kill -USR1 "$current" && is_alive "$current"; then
        restart_container "$current"
    fi
    old+=("$current")
}

# Starts a process for the archive $1, or sets `refusal`.
start() {
    local line run=$RUN
    refusal=''
    rm -rf "$RUN/files"
    [[ $no_signals_since ]] && run=$RUN/process-$((++generation))
    mkdir -p "$RUN/files" "$run"
    local arguments=(-D -C "$RUN/files" -f haproxy.cfg "${retirer[@]}" -p "$RUN/pid" ${current:+-x "$current_run/admin"})
    if tar -xzf "$1" -C "$RUN/files" 2>"$RUN/errors" &&
        RUN=$run haproxy "${arguments[@]}" >"$RUN/errors" 2>&1; then
        [[ $current ]] && retire_current
        read -r current <"$RUN/pid"
        current_run=$run
        return 0
    fi
    [[ $no_signals_since ]] && rm -rf "$run"
    while read -r line; do
        refusal=${line#*) : }
        [[ $line == '[ALERT]'* ]] && break
    done <"$RUN/errors"
    refusal=${refusal:-haproxy has ended without a word}
    return 1
}

forget_ended() {
    local pid running=()
    for pid in "${old[@]}"; do
        if is_alive "$pid"; then
            [[ ${deadlines[pid]} ]] && ((SECONDS > deadlines[pid])) && restart_container "$pid"
            running+=("$pid")
        else
            unset "deadlines[pid]"
        fi
    done
    old=("${running[@]}")
    # The worker then need not wait for the reports of older processes about held requests.
    [[ $current != "$alone" ]] && ((${#old[@]} == 0)) && alone=$current && echo "$alone" >"$RUN/alone"
}

# Succeeds if the running binary or one of its libraries was replaced, for example by `apt upgrade`.
is_outdated() {
    local line
    while read -r line; do
        [[ $line == *' r-xp '*' (deleted)' ]] && return 0
    done 2>/dev/null <"/proc/$current/maps"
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
    [[ $current ]] && retire_current
    while forget_ended; ((${#old[@]})); do pause "$look_seconds"; done
    exit 0
}
trap 'stopping=1; echo >&5' TERM INT

choose_how_to_retire
until [[ $stopping ]]; do
    if [[ $current ]] && ! is_alive "$current"; then
        echo "proxy: process $current has ended, and is started again"
        current='' tried=''
    fi
    forget_ended
    if [[ $current && ! $refusal ]] && ((++quiet_looks % looks_until_update == 0)); then
        report_no_signals  # again, because `orchestr8 status` reads only the end of the log
        is_outdated && echo "proxy: HAProxy or a library of it has been updated" && tried=''
    fi
    read -r version <"$config/version"
    # Retry a rejected configuration, because a port may now be free. Report it again, because logs rotate.
    if [[ $version != "$tried" ]] || { [[ $refusal ]] && ((++looks >= looks_until_retry)); }; then
        [[ $version == "$tried" ]] || since=$EPOCHSECONDS
        tried=$version looks=0
        reload
        if [[ $refusal ]]; then
            echo "proxy: refuses $version since $since: $refusal"
        else
            echo "proxy: serves $version"
            report_no_signals
        fi
        # A new site's certificate often follows its routes, so only the second reload in a row is followed by a rest.
        ((SECONDS < burst_until)) && pause "$rest_seconds"
        burst_until=$((SECONDS + burst_seconds))
    else
        wait_for_change
    fi
done
finish
