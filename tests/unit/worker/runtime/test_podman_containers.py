"""Test what is made of Podman's answers about a container that is just being removed."""

from __future__ import annotations

from typing import NoReturn

import pytest
import trio

from orchestr8.worker.runtime.base import ContainerNotFound, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.podman_containers import PodmanContainers


async def test_a_container_that_is_removed_while_it_is_inspected_has_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    async def call(*arguments: object) -> NoReturn:
        raise RuntimeFailed("container c1 does not exist in database: no such container")

    monkeypatch.setattr(PodmanClient, "call", call)
    async with trio.open_nursery() as nursery:
        containers = PodmanContainers(PodmanClient("/nonexistent"), nursery, lambda container_id, what: None)
        await containers.wait_exited("c1")
        with pytest.raises(ContainerNotFound):
            await containers.inspect("c1")
