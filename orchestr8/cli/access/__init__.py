"""The commands for logins, permissions, certificates, keys and the audit log."""
