#!/bin/sh
# Downloads orchestr8 @VERSION@ for this host, verifies its signature, and runs `orchestr8 install`.
# Arguments replace that command:  sh install.sh master init --worker
#
# The shell runs nothing until it has read the closing brace, so a truncated copy of this script does nothing.
{
set -eu

# Prefixed, so that they cannot overwrite a variable that the caller has exported to the program.
o8_url='@URL@'
o8_version='@VERSION@'
o8_architectures='@ARCHITECTURES@'
o8_key='@KEY@'

fail() {
  printf 'error: %s\nnext:  %s\n' "$1" "$2" >&2
  exit 1
}

has() {
  command -v "$1" >/dev/null
}

# download NAME BLOCKS: the limit, in blocks of 512 bytes, keeps a server from filling the disk.
download() {
  (
    ulimit -f "$2"
    if has curl; then
      curl --fail --silent --show-error --location --connect-timeout 60 --speed-time 60 \
        --output "$o8_work/$1" "$o8_url/$1"
    else
      wget -q -O "$o8_work/$1" "$o8_url/$1"
    fi
  ) || fail "cannot download $o8_url/$1" "check the network and the free space in $o8_work, and try again"
}

o8_architecture=$(uname -m)
case "$(uname -s) $o8_architectures " in
  Linux*" $o8_architecture "*) ;;
  *) fail "there is no binary for $(uname -sm)" "use a Linux host with one of these architectures: $o8_architectures" ;;
esac
if [ $# = 0 ]; then
  [ "$(id -u)" = 0 ] || fail "installing orchestr8 needs root" "run this script with sudo"
  set -- install
fi
has curl || has wget || fail "neither curl nor wget is installed" "install one of them"
case $(openssl version 2>/dev/null) in
  "OpenSSL "[3-9]*) ;;
  *) fail "verifying the signature needs OpenSSL 3 or newer" "install the package openssl" ;;
esac

o8_work=$(mktemp -d)
trap 'rm -rf "$o8_work"' EXIT
trap 'exit 130' HUP INT TERM
o8_name=orchestr8-$o8_architecture
o8_again="nothing was run; try again, and report it if this persists"

echo "downloading orchestr8 $o8_version for $o8_architecture" >&2
download SHA256SUMS 128
download SHA256SUMS.sig 128
printf '%s\n' "$o8_key" >"$o8_work/key.pem"
openssl pkeyutl -verify -pubin -inkey "$o8_work/key.pem" -rawin -in "$o8_work/SHA256SUMS" \
  -sigfile "$o8_work/SHA256SUMS.sig" >/dev/null 2>&1 ||
  fail "$o8_url/SHA256SUMS is not signed by the publisher's key" "$o8_again"

download "$o8_name" 600000
o8_sum=$(sha256sum <"$o8_work/$o8_name")
grep -qxF "${o8_sum%% *}  $o8_name" "$o8_work/SHA256SUMS" ||
  fail "$o8_url/$o8_name does not match its signed checksum" "$o8_again"

# An older release has a valid signature too, so check the manifest in the file's second line.
o8_manifest=$(head -n 2 "$o8_work/$o8_name")
case $o8_manifest in
  *"\"version\":\"$o8_version\""*"\"architecture\":\"$o8_architecture\""*) ;;
  *) fail "$o8_url/$o8_name is not version $o8_version for $o8_architecture" "$o8_again" ;;
esac

# Through sh, because the temporary directory may be mounted with noexec.
sh "$o8_work/$o8_name" "$@"
}
