"""Validation rules and warnings that apply to many kinds. Rules for a single kind are in its own module."""
