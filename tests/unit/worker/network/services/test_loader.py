"""Tests of when the Service loader calls nft, and with which input.

test_ruleset.py and tests/cluster/network test the effect of that input.
"""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.worker.network.base import Backend, NetworkFailed, ProxyPort
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.services.loader import LIST_SECONDS, LOAD_SECONDS_MIN, DesiredServices, ServiceLoader
from orchestr8.worker.network.services.ruleset import LocalAddresses

PLACE = LocalAddresses(node_ip="10.77.0.11", pod_cidr="10.70.1.0/24")


class Recorder(CommandRunner):
    """A command runner that records the calls of nft instead of running it.

    ``refuse`` is the number of upcoming loads that fail. ``gone`` means that another program has removed the table.
    ``changes`` counts rule changes on the host, as the kernel does.
    """

    def __init__(self) -> None:
        super().__init__()
        self.loads: list[tuple[float, str]] = []
        self.listed = 0
        self.refuse = 0
        self.gone = False
        self.changes = 0

    async def run(self, *argv: str, stdin: str = "") -> str:
        await trio.lowlevel.checkpoint()
        if "list" in argv:
            self.listed += 1
            if self.gone:
                raise NetworkFailed("No such file or directory")
            return "table ip o8 {\n}\n"
        if self.refuse:
            self.refuse -= 1
            raise NetworkFailed("nft says no")
        self.changes += 1
        self.rule_changes += 1
        self.loads.append((trio.current_time(), stdin))
        return ""

    def read_generation(self) -> int | None:
        return self.changes

    @property
    def texts(self) -> list[str]:
        return [text for _, text in self.loads]


def tables(recorder: Recorder) -> ServiceLoader:
    return ServiceLoader(recorder)


def web(last: int) -> DesiredServices:
    backend = Backend(f"10.70.1.{last}", 80)
    port = ProxyPort(name="d/w/80", cluster_ip="10.96.0.1", protocol="tcp", port=80, backends=(backend,))
    return DesiredServices((port,), (), (PLACE,))


async def test_the_first_change_after_a_pause_is_loaded_at_once(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    await trio.sleep(5)
    start = trio.current_time()
    await loaded.load(web(2))
    assert [at for at, _ in recorder.loads] == [start - 5, start]


async def test_first_load_is_full_and_later_loads_are_incremental(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    await loaded.load(web(2))
    first, second = recorder.texts
    assert first.startswith("table ip o8\ndelete table ip o8\ntable ip o8 {")
    assert second.startswith(
        "flush chain ip o8 s_d/w/80\nadd rule ip o8 s_d/w/80 meta l4proto tcp dnat to 10.70.1.2:80"
    )
    assert len(second.splitlines()) == 2


async def test_rapid_changes_are_coalesced_into_one_load(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        for last in range(2, 30):
            nursery.start_soon(loaded.load, web(last))
            await trio.sleep(0.001)
    assert len(recorder.loads) == 2
    at, text = recorder.loads[-1]
    assert at == pytest.approx(start + LOAD_SECONDS_MIN)
    assert "10.70.1.29" in text


async def test_unchanged_tables_are_not_reloaded_and_rarely_listed(
    autojump_clock: MockClock,
) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    for _ in range(3):
        await loaded.load(web(1))
    assert (len(recorder.loads), recorder.listed) == (1, 0)
    recorder.changes, recorder.rule_changes = recorder.changes + 5, recorder.rule_changes + 5
    await loaded.load(web(1))
    assert recorder.listed == 0, "another room of this process changed a table of its own"
    await trio.sleep(LIST_SECONDS)
    await loaded.load(web(1))
    assert recorder.listed == 1, "the kernel's word is checked now and then"


@pytest.mark.parametrize("gone", [True, False])
async def test_removed_or_flushed_table_is_restored_by_the_next_call(autojump_clock: MockClock, gone: bool) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    recorder.gone, recorder.changes = gone, recorder.changes + 1
    await loaded.load(web(1))
    assert recorder.texts == [recorder.texts[0]] * 2


async def test_external_change_before_our_own_is_still_detected(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    recorder.changes += 1
    await loaded.load(web(2))
    await loaded.load(web(2))
    assert recorder.listed == 1
    await loaded.load(web(2))
    assert recorder.listed == 1, "and mended once"


async def test_rejected_incremental_load_falls_back_to_a_full_load(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    await loaded.load(web(1))
    recorder.refuse = 1
    await loaded.load(web(2))
    assert recorder.texts[-1].startswith("table ip o8\ndelete table ip o8")
    assert "10.70.1.2" in recorder.texts[-1]


async def test_failed_load_raises_and_is_retried_by_the_next_call(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    recorder.refuse = 1
    with pytest.raises(NetworkFailed, match="nft says no"):
        await loaded.load(web(1))
    await loaded.load(web(1))
    assert "10.70.1.1" in recorder.texts[-1]


async def test_table_is_deleted_when_the_node_loses_its_ip_family(autojump_clock: MockClock) -> None:
    recorder = Recorder()
    loaded = tables(recorder)
    both = DesiredServices(web(1).ports, (), (PLACE, LocalAddresses(node_ip="fd77::11", pod_cidr="")))
    await loaded.load(both)
    assert "table ip6 o8 {" in recorder.texts[0]
    await loaded.load(web(1))
    assert recorder.texts[1:] == ["table ip6 o8\ndelete table ip6 o8\n"]
    await loaded.load(both)
    assert "table ip6 o8 {" in recorder.texts[-1]


class FailingConntrack(Recorder):
    def __init__(self) -> None:
        super().__init__()
        self.is_failing = False
        self.cleanups = 0

    async def run(self, *argv: str, stdin: str = "") -> str:
        if argv[0] != "conntrack":
            return await super().run(*argv, stdin=stdin)
        if self.is_failing:
            raise NetworkFailed("conntrack failed")
        self.cleanups += 1
        return ""


def dns(last: int) -> DesiredServices:
    backend = Backend(f"10.70.1.{last}", 53)
    port = ProxyPort(name="d/dns/53", cluster_ip="10.96.0.2", protocol="udp", port=53, backends=(backend,))
    return DesiredServices((port,), (), (PLACE,))


@pytest.mark.parametrize("last", [1, 2], ids=["reverted", "retried"])
async def test_load_after_a_conntrack_failure_applies_rules_and_cleans_up(autojump_clock: MockClock, last: int) -> None:
    recorder = FailingConntrack()
    loaded = tables(recorder)
    await loaded.load(dns(1))
    recorder.is_failing = True
    with pytest.raises(NetworkFailed):
        await loaded.load(dns(2))
    recorder.is_failing = False
    for _ in range(2):
        await loaded.load(dns(last))
    assert f"dnat to 10.70.1.{last}:53" in recorder.texts[-1]
    assert recorder.cleanups == 2
