#!/bin/sh
# Stands in for systemctl on a lab's host, as far as the setup commands use it. tests/install/ runs them under systemd.
for unit; do :; done
role=${unit#orchestr8-}
role=${role%.service}
pid=$(cat "/run/$unit.pid" 2>/dev/null)

is_running() { [ -n "$pid" ] && [ -e "/proc/$pid" ]; }
stop() { is_running && kill "$pid"; while is_running; do sleep 0.1; done; }

case "$1 $role" in
"start master" | "start worker" | "restart master" | "restart worker")
    [ "$1" = restart ] && stop
    is_running && exit
    setsid "$ORCHESTR8" "$role" >>"$LOGS/$(hostname)-$role.log" 2>&1 </dev/null &
    echo $! >"/run/$unit.pid"
    ;;
"disable master" | "disable worker" | "stop master" | "stop worker") stop ;;
show*)
    if is_running; then state=active; else state=failed pid=0; fi
    printf '%s\n' "ActiveState=$state" SubState= Result= NRestarts=0 "MainPID=$pid"
    ;;
is-active* | is-enabled*) exit 3 ;;
esac
exit 0
