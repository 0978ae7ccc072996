"""Tests of unusual rules and settings. test_traefik_labels.py compares the usual ones with a real Traefik."""

from __future__ import annotations

import pytest

from orchestr8.compose.from_docker.containers import DockerContainer
from orchestr8.compose.from_docker.traefik_config import routing_settings
from orchestr8.compose.from_docker.traefik_routers import RouterReader
from orchestr8.compose.from_docker.traefik_rules import RequestSet, parse_rule
from orchestr8.compose.objects import Notes


def test_a_host_with_a_space_is_not_translated():
    assert parse_rule("Host(`a.test `)", allows_lists=False) == [RequestSet(is_approximate=True)]


@pytest.mark.parametrize(("piece", "reason"), [('\\"', "not valid at"), ("Path(`/`) && ", "more than 100 conditions")])
def test_a_long_rule_is_rejected_in_linear_time(piece, reason):
    with pytest.raises(ValueError, match=reason):
        parse_rule(piece * 100_000, allows_lists=False)


def test_a_toml_file_may_have_a_byte_order_mark():
    files = {"/traefik.toml": "\ufeff[providers.docker]\r\nexposedByDefault = false\r\n".encode()}
    proxy = DockerContainer(id="a", path_name="/a", image="a", files=files)
    assert routing_settings(proxy)["providers.docker.exposedbydefault"] == "false"


def test_a_deep_toml_key_is_rejected():
    proxy = DockerContainer(id="a", path_name="/a", image="a", files={"/traefik.toml": b"a." * 200 + b"a = 1"})
    with pytest.raises(ValueError, match="toml has a key with more than 200 parts"):
        routing_settings(proxy)


@pytest.mark.parametrize(("written", "priorities"), [(str(2**63 - 2), [2**63 - 2]), ("high", [])])
def test_the_priority_of_a_redirection_is_read_or_refused(written, priorities):
    key, notes = "entrypoints.web.http.redirections", Notes()
    reader = RouterReader({"entrypoints.web.address": ":80", f"{key}.entrypoint.priority": written}, {})
    assert [each.priority for each in reader.redirections(notes)] == priorities
    assert [each.partition(":")[0] for each in notes.refusals] == ([] if priorities else [key])
