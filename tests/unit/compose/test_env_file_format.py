"""The variables of a pasted project are stored as an env file, which must hold every value exactly."""

import random

import pytest

from orchestr8.compose.pasted import load_pasted
from orchestr8.compose.variables import VariableUsage, format_env_file, parse_env_file
from orchestr8.errors import BadRequest

PIECES = ("$", "$$", "${A}", "$(A)", "\\", "\\n", "\\$", '"', "'", "\n", "\r", "\r\n", "\t", " #", " ", "a", "é", "=")


def test_values_reach_the_service_unchanged():
    chance = random.Random(0)
    variables = {f"V{number}": "".join(chance.choices(PIECES, k=number % 7)) for number in range(300)}
    text = format_env_file(variables)
    assert parse_env_file(text, {}, VariableUsage()) == variables
    project = load_pasted("shop", f"services: {{web: {{image: web, environment: {list(variables)}}}}}", text)
    assert project.services["web"]["environment"] == variables


@pytest.mark.parametrize("name", ["A B", "A=B", "", "export A", "A\nB"])
def test_name_that_would_mean_something_else_is_refused(name):
    with pytest.raises(BadRequest, match="letters, digits"):
        format_env_file({name: "1"})
