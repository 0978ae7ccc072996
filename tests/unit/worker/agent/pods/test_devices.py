"""Tests of device discovery and allocation on a node."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from orchestr8.api.pods.pod import ResourceRequirements
from orchestr8.errors import ConfigError
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.devices import Gpu, HostDevices
from orchestr8.worker.agent.pods.devices import (
    LABEL_DEVICES,
    DeviceManager,
    DevicePattern,
    DeviceUnit,
    device_patterns,
    inventory,
)
from tests.fakes.host import FakeHost
from tests.support.agent.devices import FOUND, GADGETS, devices
from tests.support.agent.world import Cluster, container, pod, world


def test_settings_parse_device_paths_and_share_counts() -> None:
    assert device_patterns({"example.com/a": ["/dev/tty*", "/dev/fuse=3"]}) == {
        "example.com/a": (DevicePattern("/dev/tty*"), DevicePattern("/dev/fuse", 3))
    }


@pytest.mark.parametrize(
    "settings",
    [
        {"fuse": ["/dev/fuse"]},
        {"kubernetes.io/x": ["/dev/fuse"]},
        {"a.b/c": ["/etc/passwd"]},
        {"a.b/c": ["/dev/../etc/passwd"]},
        {"a.b/c": ["/dev/fuse=0"]},
        {"a.b/c": ["/dev/fuse=many"]},
    ],
)
def test_invalid_device_settings_are_rejected(settings: dict[str, list[str]]) -> None:
    with pytest.raises(ConfigError, match=r"worker\.devices"):
        device_patterns(settings)


def test_inventory_lists_files_shares_and_cdi_devices() -> None:
    asked = device_patterns({"a.b/tty": ["/dev/tty*"], "a.b/fuse": ["/dev/fuse=2"], "a.b/none": ["/dev/none"]})
    units, complaints = inventory(asked, FOUND)
    assert units == {
        "a.b/tty": (DeviceUnit("/dev/ttyA", ("/dev/ttyA",)), DeviceUnit("/dev/ttyB", ("/dev/ttyB",))),
        "a.b/fuse": (DeviceUnit("/dev/fuse#0", ("/dev/fuse",)), DeviceUnit("/dev/fuse#1", ("/dev/fuse",))),
        "a.b/none": (),
        "example.com/gadget": (
            DeviceUnit("2", ("example.com/gadget=2",)),
            DeviceUnit("one", ("example.com/gadget=one",)),
        ),
    }
    assert complaints == ()


@pytest.mark.parametrize("content", [b"{", b"[]", b"kind: 5", b"\xff\xfe", b"kind: a"])
def test_invalid_cdi_file_is_reported_and_others_still_load(content: bytes) -> None:
    units, complaints = inventory({}, HostDevices(cdi={"/etc/cdi/bad.json": content, "/etc/cdi/g.yaml": GADGETS}))
    assert list(units) == ["example.com/gadget"]
    assert len(complaints) == 1 and complaints[0].startswith("/etc/cdi/bad.json: ")


def test_gpus_are_discovered_and_cdi_takes_precedence() -> None:
    cards = (Gpu("0x1002", ("/dev/kfd", "/dev/dri/renderD128")), Gpu("0x8086", ("/dev/dri/renderD129",)))
    units, _ = inventory({}, HostDevices(gpus=(*cards, Gpu("0x10de", ("/dev/dri/renderD130",)))))
    assert units == {
        "amd.com/gpu": (DeviceUnit("/dev/dri/renderD128", ("/dev/kfd", "/dev/dri/renderD128")),),
        "gpu.intel.com/i915": (DeviceUnit("/dev/dri/renderD129", ("/dev/dri/renderD129",)),),
    }
    known, _ = inventory(
        {}, HostDevices(gpus=cards[:1], cdi={"f": b"cdiVersion: 0.5.0\nkind: amd.com/gpu\ndevices: [{name: '0'}]"})
    )
    assert known == {"amd.com/gpu": (DeviceUnit("0", ("amd.com/gpu=0",)),)}


async def test_shares_of_discovered_cards_are_spread_across_the_cards() -> None:
    host, manager = FakeHost(), DeviceManager({}, gpu_shares=2)
    host.found = HostDevices(gpus=(Gpu("0x8086", ("/dev/dri/a",)), Gpu("0x8086", ("/dev/dri/b",))), cdi=FOUND.cdi)
    await manager.refresh(host)
    assert manager.capacity() == {"gpu.intel.com/i915": 4, "example.com/gadget": 2}
    held = [manager.take(uid, "main", {"gpu.intel.com/i915": 1}, instead_of=()) for uid in "pqrs"]
    assert list(map(manager.paths, held)) == [("/dev/dri/a",), ("/dev/dri/b",)] * 2


async def test_device_is_exclusive_and_kept_across_container_restarts() -> None:
    known = await devices()
    first = known.take("p", "main", {"a.b/tty": 1}, instead_of=())
    assert known.take("q", "main", {"a.b/tty": 1}, instead_of=()) != first
    assert known.take("p", "main", {"a.b/tty": 1}, instead_of=()) == first
    with pytest.raises(ConfigMissing, match=r"requested 1 a\.b/tty, but only 0 of 2 are free"):
        known.take("r", "main", {"a.b/tty": 1}, instead_of=())
    known.release("q")
    assert known.take("r", "main", {"a.b/tty": 1}, instead_of=())


async def test_init_container_devices_are_reused_by_later_containers() -> None:
    known = await devices()
    known.take("p", "init", {"a.b/tty": 2}, instead_of=())
    assert len(known.take("p", "main", {"a.b/tty": 2}, instead_of=("init",))["a.b/tty"]) == 2


async def test_devices_are_advertised_and_allocations_survive_agent_restart(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        w.host.found = FOUND
        await w.start_agent()
        resources = ResourceRequirements(limits={"example.com/gadget": "1"}, requests={"example.com/gadget": "1"})
        w.cluster.put(pod("a", containers=(container(resources=resources),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-a"))
        assert offered(w.cluster) == "2"
        (first,) = await w.running("uid-a")
        assert first.labels[LABEL_DEVICES] == "example.com/gadget=2"
        await w.kill_agent()
        await w.start_agent()
        w.cluster.put(pod("b", containers=(container(resources=resources),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-b"))
        assert (await w.running("uid-b"))[0].labels[LABEL_DEVICES] == "example.com/gadget=one"


def offered(cluster: Cluster) -> str:
    return cluster.node_status.allocatable.get("example.com/gadget", "")
