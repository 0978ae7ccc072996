#!/bin/sh
# Runs a program of this tree with the tree's own C library. Links are resolved first, so that a running program
# keeps its tree when another version becomes the current one.
o8_tree=$(command -p readlink -f -- "$0") || exit
o8_tree=${o8_tree%/bin/*}
# The bundled OpenSSL is Debian's, so on other distributions it must be pointed at the host's CA bundle.
if [ -z "${SSL_CERT_FILE-}" ] && [ ! -d /usr/lib/ssl/certs ]; then
  for o8_file in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt \
    /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem; do
    [ -r "$o8_file" ] && export SSL_CERT_FILE="$o8_file" && break
  done
fi
exec "$o8_tree/@LOADER@" --library-path "$o8_tree/@LIBRARIES@" --argv0 "$o8_tree/@CALLED@" "$o8_tree/@PROGRAM@" @OPTIONS@ "$@"
