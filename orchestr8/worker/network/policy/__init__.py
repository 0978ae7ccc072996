"""NetworkPolicy enforcement with nftables."""
