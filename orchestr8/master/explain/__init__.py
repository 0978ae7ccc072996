"""Answers to questions about one pod: why it is not running, and which peers it can reach."""
