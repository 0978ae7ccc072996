"""``python -m tests.bench.volumes.continuous``: what continuous backups cost a node and an S3 target. It needs root.

A node's real code backs up btrfs volumes to MinIO. The dates are simulated, so that a day takes minutes, with every
backup, check and prune of that day. CPU time is that of this process and its programs, without MinIO.
"""

from __future__ import annotations

import argparse
import contextlib
import datetime as dt
import multiprocessing
import os
import random
import resource
import tempfile
from collections import Counter
from functools import partial
from pathlib import Path

import trio

from orchestr8.api.storage.backup_policy import BackupPolicy
from orchestr8.api.storage.backup_status import PERIOD_SECONDS, ChangeWatch
from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.backup.restic.group_messages import GroupMember, GroupOrder, VersionQuery
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.limits import MIB
from orchestr8.master.storage.backups.plan import retention
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.storage.group_backups import back_up_group, read_versions
from tests.support.backup.minio_server import PLAIN, MinioServer
from tests.support.backup.servers import RESTIC
from tests.support.disks import start
from tests.support.isolation import isolate

_DAY, _HOUR = 86_400, 3_600
_START = dt.datetime.now(dt.UTC).replace(hour=0, minute=0, second=0, microsecond=0) - dt.timedelta(days=2)
_RELAY_PORT = 9
_PAGE = 8_192


def _relay(port: int, requests, sent_bytes) -> None:
    """Count what reaches MinIO. Every signed request has one date."""

    async def forward(source: trio.SocketStream, target: trio.SocketStream, is_counted: bool) -> None:
        with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for chunk in source:
                requests.value += is_counted and chunk.count(b"X-Amz-Date: ")
                sent_bytes.value += is_counted and len(chunk)
                await target.send_all(chunk)
            await target.send_eof()

    async def serve(client: trio.SocketStream) -> None:
        async with await trio.open_tcp_stream("127.0.0.1", port) as server, trio.open_nursery() as nursery:
            nursery.start_soon(forward, client, server, True)
            nursery.start_soon(forward, server, client, False)

    trio.run(partial(trio.serve_tcp, serve, _RELAY_PORT, host="127.0.0.1"))


class _Volume:
    """One volume and its repository. ``costs`` has everything after the first backup."""

    def __init__(self, root: Path, server: MinioServer, counters, name: str) -> None:
        self.volumes, self.name, self.costs = start(root / name), name, Counter()
        self.metered_seconds, self._version = 0.0, ""
        self._server, self._counters, self._work = server, counters, root / name / "restic"
        address = f"s3://{PLAIN}/bench?endpoint=http://127.0.0.1:{_RELAY_PORT}"
        self._repository = Repository(address=address, path=name, password="p", credentials=server.credentials)

    async def create(self, uploads: int, table_mib: int, tables: int = 1) -> Path:
        layout = VolumeLayout(fs_type=BTRFS, size_bytes=(2_048 + 2 * tables * table_mib) * MIB)
        files = Path(await self.volumes.ensure_directory(self.name, make=True, layout=layout))
        for number in range(uploads):
            (files / str(number // 500)).mkdir(exist_ok=True)
            (files / str(number // 500) / str(number)).write_bytes(os.urandom(4_000))
        for number in range(tables):
            with (files / f"table-{number}").open("wb") as table:
                table.writelines(_page() for _ in range(table_mib * MIB // _PAGE))
        async with open_restic(self._repository, self._work) as restic:
            await restic.ensure_repository()
        await self.back_up(_START)
        self.first, self.first_bytes, self.costs = self.costs, self.stored()[1], Counter()
        return files

    @contextlib.contextmanager
    def _counting(self, name: str):
        def read() -> dict[str, float]:
            usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
            seconds = sum(each.ru_utime + each.ru_stime for each in usages)
            return {"seconds": seconds, "requests": self._counters[0].value, "bytes": self._counters[1].value}

        before = read()
        yield
        self.costs.update({key: value - before[key] for key, value in read().items()} | {name: 1})

    async def has_changed(self) -> bool:
        with self._counting("checks"):
            return await read_versions(self.volumes, VersionQuery([self.name])) != {self.name: self._version}

    async def back_up(self, at: dt.datetime) -> None:
        async def keep_step(_report) -> GroupOrder:
            return GroupOrder(at=at)

        member = GroupMember(repository=self._repository, name=self.name, volume_uid="u", version=self._version)
        with self._counting("backups"):
            report = await back_up_group(self.volumes, [member], lambda each: open_restic(each, self._work), keep_step)
        result = report.members[self.name]
        self._version, self.metered_seconds = result.version, result.cost.processor

    async def tidy(self, now: dt.datetime, *, prunes: bool) -> None:
        with self._counting("tidyings"):
            async with open_restic(self._repository, self._work) as restic:
                await restic.check(with_cache=True)
                backups = await restic.list_backups()
                if prunes:
                    await restic.prune("u", retention(BackupPolicy(), backups, now, dt.timedelta()))

    def stored(self) -> tuple[int, int]:
        """Return the number of snapshots, and the bytes of all objects."""
        with self._server.client() as client:
            objects = list(client.list_objects(PLAIN, f"bench/{self.name}/", recursive=True))
        return sum("/snapshots/" in each.object_name for each in objects), sum(each.size for each in objects)


def _page() -> bytes:
    """A page compresses to a quarter."""
    return os.urandom(_PAGE // 4) * 4


def _write(files: Path, rng: random.Random) -> None:
    """Add an upload of 20 kB, and rewrite the first page of a table and a random one."""
    (files / f"upload-{rng.random()}").write_bytes(os.urandom(20_000))
    with (files / "table-0").open("r+b") as table:
        for page in (0, rng.randrange(os.fstat(table.fileno()).st_size // _PAGE)):
            os.pwrite(table.fileno(), _page(), page * _PAGE)


async def _live(volume: _Volume, files: Path, seconds: int, every_seconds: int | None) -> None:
    """Follow the leader's schedule for a volume that changes at this interval, or never."""
    rng, check_seconds = random.Random(0), int(ChangeWatch(at=_START).check_seconds)
    saved_at, tidied_at, is_unsaved = 0, 0, False
    for second in range(15, seconds + 1, 15):
        now = _START + dt.timedelta(seconds=second)
        if every_seconds and second % every_seconds == 0:
            _write(files, rng)
        is_unsaved = is_unsaved or (second % check_seconds == 0 and await volume.has_changed())
        if is_unsaved and second >= saved_at + PERIOD_SECONDS:
            await volume.back_up(now)
            saved_at, is_unsaved = second, False
        if second >= tidied_at + (_HOUR if saved_at > tidied_at else _DAY):
            await volume.tidy(now, prunes=saved_at > tidied_at)
            tidied_at = second


def _print_row(title: str, costs: Counter, seconds: int) -> None:
    cells = f"{costs['backups']} | {100 * costs['seconds'] / seconds:.3f} % | {costs['requests']}"
    print(f"| {title} | {cells} | {costs['bytes'] / MIB:.0f} | {costs['growth'] / MIB:.0f} | {costs['snapshots']} |")


async def _measure(root: Path, server: MinioServer, counters, options: argparse.Namespace) -> None:
    seconds, total = options.hours * _HOUR, Counter()
    print(f"| {options.hours} h of | backups | core | requests | uploaded MiB | growth MiB | snapshots |")
    for title, every_seconds, count in (("busy", PERIOD_SECONDS, 10), ("hourly", _HOUR, 30), ("idle", None, 60)):
        volume = _Volume(root, server, counters, title)
        await _live(volume, await volume.create(500, 16), seconds, every_seconds)
        snapshots, size_bytes = volume.stored()
        volume.costs.update(snapshots=snapshots, growth=size_bytes - volume.first_bytes)
        _print_row(f"one {title} application, metered at {volume.metered_seconds:.2f} s", volume.costs, seconds)
        total.update({key: count * value for key, value in volume.costs.items()})
    _print_row("10 busy, 30 hourly and 60 idle ones", total, seconds)
    large = {"files": (options.files, 16), "tables": (0, options.table_mib, 10)}
    for title, sizes in large.items():
        volume, rng = _Volume(root, server, counters, title), random.Random(0)
        files = await volume.create(*sizes)
        for number in range(1, 4):
            _write(files, rng)
            await volume.back_up(_START + dt.timedelta(seconds=number * PERIOD_SECONDS))
        each = {key: value / 3 for key, value in volume.costs.items()}
        volume.costs = Counter()
        await volume.tidy(_START + dt.timedelta(hours=1), prunes=True)
        print(
            f"{title} {sizes}: the first backup took {volume.first['seconds']:.0f} s of CPU time and "
            f"{volume.first['requests']} requests; each later one {each['seconds']:.1f} s (metered at "
            f"{volume.metered_seconds:.1f} s), {each['requests']:.0f} requests and {each['bytes'] / MIB:.1f} MiB; "
            f"tidying {volume.costs['seconds']:.1f} s"
        )
        unmount_below(root / title)
        remove_tree(root / title)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hours", type=int, default=24)
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--table-mib", type=int, default=1_024, help="a tenth of the large volume")
    options = parser.parse_args()
    isolate()
    os.environ |= {"PATH": f"{RESTIC.parent}:{os.environ['PATH']}", "NO_PROXY": "*"}
    with tempfile.TemporaryDirectory(dir="/var/tmp") as temporary, contextlib.ExitStack() as stack:
        root, counters = Path(temporary), [multiprocessing.RawValue("q") for _ in range(2)]
        stack.callback(unmount_below, root)
        server = stack.enter_context(MinioServer(root / "minio"))
        relay = multiprocessing.Process(target=_relay, args=(server.port, *counters), daemon=True)
        relay.start()
        stack.callback(relay.kill)
        trio.run(_measure, root, server, counters, options)


if __name__ == "__main__":
    main()
