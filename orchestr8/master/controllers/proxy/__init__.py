"""Run HAProxy for the model of routes: its configuration, the Secret that carries it, and its pods."""
