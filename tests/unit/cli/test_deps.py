"""Tests of the source of a command's time and keys."""

import os

import click

from orchestr8.cli.deps import CommandDeps, command_deps
from orchestr8.cli.main import main


def test_keys_come_from_the_operating_system_unless_the_caller_passes_a_source():
    with click.Context(main):
        assert command_deps().random_bytes is os.urandom
    passed = CommandDeps(random_bytes=bytes)
    with click.Context(main, parent=click.Context(main, obj=passed)):
        assert command_deps() is passed
