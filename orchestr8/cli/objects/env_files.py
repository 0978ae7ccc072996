"""Read .env files as Docker Compose does."""

from __future__ import annotations

import os
from collections.abc import Iterable

from orchestr8.cli.objects.files import read_bytes
from orchestr8.cli.output import printing
from orchestr8.compose.variables import VariableUsage, parse_env_file
from orchestr8.errors import BadRequest
from orchestr8.util import text_files


def read_env_files(paths: Iterable[str]) -> dict[str, str]:
    """Return the variables of the files, of which later ones take precedence. Raises BadRequest."""
    variables: dict[str, str] = {}
    for path in paths:
        usage = VariableUsage()
        try:
            text = text_files.decode(read_bytes(path))
            found = parse_env_file(text, {**variables, **os.environ}, usage)
        except ValueError as error:
            raise BadRequest(f"{path}: {error}") from error
        variables |= found
        if not found:
            printing.print_warnings([f"{path} has no variables"])
        if usage.unset:  # the name is not shown, because it may be the rest of a password
            advice = "For a literal $, put the value in single quotes"
            printing.print_warnings(
                [f"{path} uses $NAME for a variable that is not set, which gives no text. {advice}"]
            )
        if mistake := text_files.likely_mistake(text):
            printing.print_warnings([f"{path}: line {mistake[0]}: {mistake[1]}"])
    return variables
