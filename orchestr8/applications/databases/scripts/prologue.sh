trap 'exit 1' INT TERM
case $DATABASE_PASSWORD in '' | *[!A-Za-z0-9._~-]*)
  echo 'DATABASE_PASSWORD must consist of letters, digits and ._~-' >&2
  exit 1
esac
