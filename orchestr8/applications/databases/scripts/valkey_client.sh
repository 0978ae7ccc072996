export REDISCLI_AUTH="$DATABASE_PASSWORD"
if [ -t 0 ] || [ $# -gt 0 ]; then exec valkey-cli -e "$@"; fi
valkey-cli 2>&1 | awk '{ print } is_error && $0 == "" || /^(Invalid argument.s.|Could not connect to)/ { status = 1 }
  { is_error = /^(ERR|WRONG[A-Z]+|NO[A-Z]+|BUSY[A-Z]*|EXECABORT|OOM|READONLY|MISCONF|LOADING) / } END { exit status }'
