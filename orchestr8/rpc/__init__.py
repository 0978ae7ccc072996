"""RPC between hosts, with msgpack over mutual TLS. See docs/development/design/wire-protocol.md."""
