"""Runs a volume's task against a model of a driver, with random errors, timeouts, crashes and reboots."""

from __future__ import annotations

import contextlib
import random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.csi import CSIDriverSpec
from orchestr8.api.storage.csi_volume import CsiSource
from orchestr8.api.storage.volume import PersistentVolume, PersistentVolumeSpec
from orchestr8.rpc.methods.csi import VolumeGrant
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumePending
from orchestr8.worker.agent.plugins.csi import messages, operations
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.agent.plugins.csi.steps import CsiMethod, CsiRecord
from orchestr8.worker.agent.plugins.csi.volume_task import CsiVolumeTask
from orchestr8.worker.grpc.protocol import GrpcError
from tests.support.agent.world import pod
from tests.support.errors import Bug

SOURCE = CsiSource(driver="csi.example.com", volume_handle="disk")


class Model:
    """The driver, the mount table and the saved record."""

    root = "/kubelet"

    def __init__(self, monkeypatch, mode, **driver):
        self.rng, self.error_rate, self.mode = random.Random(1), 0.0, mode
        self.staged, self.published, self.publish_calls = set(), set(), 0
        self.record = CsiRecord(unique_name=SOURCE.unique_name)
        registered = SimpleNamespace(plugin=None, capabilities={messages.CAN_STAGE})
        drivers = SimpleNamespace(find=lambda _: registered, require=lambda _: registered)
        masters = SimpleNamespace(
            acquire=AsyncMock(return_value=VolumeGrant(driver=CSIDriverSpec(**driver))),
            request_tokens=AsyncMock(return_value=""),
        )
        agent = SimpleNamespace(assignments=Assignments, host=AsyncMock(), settings=SimpleNamespace(node_name="w1"))
        self._context = operations.CsiContext(agent, self, drivers, masters)
        monkeypatch.setattr(operations, "call_driver", self._call)
        monkeypatch.setattr(operations.CsiOperations, "_in_thread", self._run_slowly)

    def start_worker(self):
        return CsiVolumeTask(self._context, self.record.verified(self.published), lambda uid: None)

    def mount(self, uid):
        volume = PersistentVolume(metadata=ObjectMeta(name="pv"), spec=PersistentVolumeSpec(access_modes=(self.mode,)))
        mount = CsiMount(name="data", pod=pod(uid=uid), source=SOURCE, volume=volume)
        return mount.target_path(self.root), mount

    def save(self, record):
        self.record = record

    def is_mounted(self, path):
        return path in self.staged | self.published

    def prepare(self, path, *description):
        assert path in (self.record.staging_path, *self.record.targets), "a crash now would leak the mount"

    def remove(self, path):
        assert not self.is_mounted(path)

    async def _run_slowly(self, function, *arguments):
        await trio.sleep(self.rng.random())
        return function(*arguments)

    async def _maybe_fail(self):
        await trio.sleep(self.rng.random())
        if self.rng.random() < self.error_rate:
            raise GrpcError(self.rng.choice(("Internal", "DeadlineExceeded")), "injected")

    async def _call(self, plugin, method, request, response_type):
        await self._maybe_fail()
        if method is CsiMethod.STAGE:
            self.staged.add(request.staging_target_path)
        elif method is CsiMethod.PUBLISH:
            assert request.staging_target_path in self.staged
            self.published.add(request.target_path)
            self.publish_calls += 1
            assert len(self.published) == 1 or self.mode != "ReadWriteOncePod"
        elif method is CsiMethod.UNPUBLISH:
            self.published.discard(request.path)
        else:
            assert not self.published
            self.staged.discard(request.path)
        await self._maybe_fail()


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["ReadWriteOnce", "ReadWriteOncePod"])
async def test_calls_stay_in_order_and_no_mount_is_lost_or_leaked(mode, monkeypatch, autojump_clock):
    model, pods, running, starts = Model(monkeypatch, mode), set(), set(), 0
    rng, model.error_rate = model.rng, 0.15
    for _ in range(400):
        if rng.random() < 0.2:  # a reboot
            model.staged, model.published, running = set(), set(), set()
        task = model.start_worker()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(task.run)
            for _ in range(rng.randrange(8)):
                pods ^= {rng.choice("ab")} if rng.random() < 0.4 else set()
                running &= pods
                for uid in sorted(task.pod_uids() - pods):
                    task.release(uid)
                for uid in sorted(pods):
                    task.want(*model.mount(uid))
                    with contextlib.suppress(VolumePending, VolumeFailed):
                        task.check(model.mount(uid)[0])
                        starts += uid not in running
                        running.add(uid)
                assert {model.mount(uid)[0] for uid in running} <= model.published
                assert task.pod_uids() or not model.staged, "nothing would ever unstage the volume"
                await trio.sleep(rng.random() * 5)
            nursery.cancel_scope.cancel()
    task = model.start_worker()
    for uid in task.pod_uids():
        task.release(uid)
    with trio.fail_after(3_600):
        await task.run()
    assert (model.staged, model.published, model.record.is_empty) == (set(), set(), True)
    assert starts > 30


@pytest.mark.parametrize(("requires_republish", "calls"), [(False, 1), (True, 3)])
async def test_volume_is_republished_every_minute_if_the_driver_asks(
    requires_republish, calls, monkeypatch, autojump_clock
):
    model = Model(monkeypatch, "ReadWriteOnce", requires_republish=requires_republish)
    task = model.start_worker()
    task.want(*model.mount("a"))
    with trio.move_on_after(150):
        await task.run()
    assert model.publish_calls == calls


async def test_exception_in_a_step_fails_the_mount_and_is_retried(
    autojump_clock, monkeypatch, nursery, unexpected_errors
):
    model = Model(monkeypatch, "ReadWriteOnce")
    bug, task = Bug(monkeypatch, operations.CsiOperations, "stage"), model.start_worker()
    target, mount = model.mount("uid-web")
    task.want(target, mount)
    nursery.start_soon(task.run)
    await trio.sleep(10)
    with pytest.raises(VolumeFailed, match="internal error"):
        task.check(target)
    bug.is_fixed = True
    await trio.sleep(600)
    task.check(target)
    assert set(unexpected_errors.take()) == {"a CSI step"}
