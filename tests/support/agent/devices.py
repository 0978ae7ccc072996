"""Sample host devices and a device manager that has discovered them."""

from __future__ import annotations

from orchestr8.worker.agent.host.devices import HostDevices
from orchestr8.worker.agent.pods.devices import DeviceManager, device_patterns
from tests.fakes.host import FakeHost

GADGETS = b"""
cdiVersion: 0.5.0
kind: example.com/gadget
devices: [{name: one}, {name: 2}, {name: all}]
"""
FOUND = HostDevices(
    files={"/dev/tty*": ("/dev/ttyA", "/dev/ttyB"), "/dev/fuse": ("/dev/fuse",)}, cdi={"/etc/cdi/g.yaml": GADGETS}
)


async def devices() -> DeviceManager:
    host = FakeHost()
    host.found = FOUND
    manager = DeviceManager(device_patterns({"a.b/tty": ["/dev/tty*"]}))
    await manager.refresh(host)
    return manager
