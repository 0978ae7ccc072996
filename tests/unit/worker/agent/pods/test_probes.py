"""Tests of probe thresholds, and of probes and measurements on a real host."""

from __future__ import annotations

import ssl
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families
from trio.testing import MockClock

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Container, ContainerPort, ExecAction, Pod, PodStatus, Probe
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.linux import LinuxHost
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.node.kubelet_api import series
from orchestr8.worker.agent.pods.observed import ProbeState
from orchestr8.worker.agent.pods.probe_schedule import ProbeSchedule
from orchestr8.worker.agent.pods.probes import (
    ContainerProbes,
    ProbeCounts,
    ProbeTotals,
    _Prober,
    count_result,
    port_number,
    run_handler,
    run_probes,
)
from tests.support.agent.world import container


@given(st.lists(st.booleans(), max_size=30), st.integers(1, 4), st.integers(1, 4))
def test_outcome_changes_after_threshold_consecutive_results(results: list[bool], rise: int, fall: int) -> None:
    probe, tally = Probe(success_threshold=rise, failure_threshold=fall), ProbeCounts()
    for index, result in enumerate(results):
        before, tally = tally, count_result(tally, probe, result)
        row = results[: index + 1][-(rise if result else fall) :]
        if len(row) == (rise if result else fall) and all(item is result for item in row):
            assert tally.outcome is result
        else:
            assert tally.outcome is before.outcome


def test_ports_are_found_by_number_and_by_name() -> None:
    wanted = container(ports=(ContainerPort(name="http", container_port=8080),))
    assert [port_number(wanted, port) for port in (80, "80", "http")] == [80, 80, 8080]
    with pytest.raises(ProbeFailed, match="no port named 'grpc'"):
        port_number(wanted, "grpc")


@asynccontextmanager
async def answering(answer: bytes) -> AsyncIterator[int]:
    """Run a server on 127.0.0.1 that sends ``answer`` to every client, and yield its port."""

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some(4096)
        await stream.send_all(answer)

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


@pytest.fixture
def host(tmp_path: Path) -> LinuxHost:
    files = HostFiles(tmp_path, tmp_path, EncryptionKeys(tmp_path, Random(1)))
    return LinuxHost(tmp_path, files, LinuxVolumes(tmp_path, tmp_path))


async def test_an_http_probe_gets_status_and_body(host: LinuxHost) -> None:
    async with answering(b"HTTP/1.1 503 Busy\r\nContent-Length: 4\r\n\r\nbusy") as port:
        request = HttpRequest(scheme="http", host="127.0.0.1", port=port, path="/healthz", headers=(("X-A", "b"),))
        assert await host.http_get(request) == (503, "busy")


@pytest.mark.parametrize("answer", [b"", b"garbage\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx"])
async def test_invalid_http_response_fails_the_probe(answer: bytes, host: LinuxHost) -> None:
    async with answering(answer) as port:
        with pytest.raises(ProbeFailed):
            await host.http_get(HttpRequest(scheme="http", host="127.0.0.1", port=port, path="/"))


def redirect(location: str) -> bytes:
    return f"HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n".encode()


@pytest.mark.parametrize(("to_host", "status"), [("127.0.0.1", 503), ("127.0.0.2", 302)])
async def test_a_redirect_is_followed_on_the_same_host_only(to_host: str, status: int, host: LinuxHost) -> None:
    async with (
        answering(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n") as last,
        answering(redirect(f"http://{to_host}:{last}/ready?full")) as first,
    ):
        assert await host.http_get(HttpRequest(scheme="http", host="127.0.0.1", port=first, path="/")) == (status, "")


@pytest.mark.parametrize(
    ("location", "why"),
    [
        ("again", "stopped after 10 redirects"),
        ("ftp://127.0.0.1/", "cannot follow"),
        ("//127.0.0.1:x", "cannot follow"),
    ],
)
async def test_looping_or_invalid_redirect_fails_the_probe(location: str, why: str, host: LinuxHost) -> None:
    async with answering(redirect(location)) as port:
        with pytest.raises(ProbeFailed, match=why):
            await host.http_get(HttpRequest(scheme="http", host="127.0.0.1", port=port, path="/"))


async def test_https_probe_loads_no_ca_certificates(host: LinuxHost, monkeypatch: pytest.MonkeyPatch) -> None:
    loaded: list[object] = []
    for method in ("load_default_certs", "load_verify_locations", "set_default_verify_paths"):
        monkeypatch.setattr(ssl.SSLContext, method, lambda *arguments: loaded.append(arguments))
    async with answering(b"no TLS here") as port:
        with pytest.raises(ProbeFailed, match="https://"):
            await host.http_get(HttpRequest(scheme="https", host="127.0.0.1", port=port, path="/"))
    assert loaded == []


async def test_undeclared_probe_port_is_reported_once_and_kills_nothing(autojump_clock: MockClock) -> None:
    wanted = container(liveness_probe=Probe(failure_threshold=1))
    states: list[ProbeState] = []
    reported: list[str] = []

    async def attempt(probe: Probe) -> None:
        port_number(wanted, "http")

    with trio.move_on_after(100):
        await run_probes(
            wanted,
            ProbeState(container_id="1"),
            attempt,
            states.append,
            lambda _, text: reported.append(text),
            defaultdict(ProbeTotals),
            AsyncMock(),
        )
    assert states == [ProbeState(container_id="1", started=True, ready=True)]
    assert reported == [
        "Liveness probe errored and resulted in unknown state: container 'main' has no port named 'http'"
    ]


async def test_startup_probe_reports_each_new_reason_and_fails_only_after_a_minute(autojump_clock: MockClock) -> None:
    wanted = container(startup_probe=Probe(period_seconds=1, failure_threshold=600))
    reported: list[str] = []

    async def attempt(probe: Probe) -> None:
        raise ProbeFailed("500" if reported else "refused")

    with trio.move_on_after(100):
        await run_probes(
            wanted,
            ProbeState(container_id="1"),
            attempt,
            print,
            lambda _, text: reported.append(text),
            defaultdict(ProbeTotals),
            AsyncMock(),
        )
    waiting = "Startup probe has not passed yet"
    assert reported == [f"{waiting}: refused", f"{waiting}: 500", "Startup probe failed: 500"]


async def test_a_closed_port_is_a_failed_probe(host: LinuxHost) -> None:
    async with answering(b"") as port:
        await host.tcp_connect("127.0.0.1", port)
    with pytest.raises(ProbeFailed, match="refused"):
        await host.tcp_connect("127.0.0.1", port)


async def test_the_facts_of_this_host_are_plausible(host: LinuxHost) -> None:
    facts, measurement = await host.facts(), await host.measure("")
    assert facts.cpu_count >= 1 and facts.memory_bytes > 1 << 26 and len(facts.boot_id) == 36
    assert (
        0 < measurement.memory_available_bytes <= measurement.memory_bytes == facts.memory_bytes
        and measurement.pids_available > 0
    )
    assert 0 < measurement.node.available_bytes <= measurement.node.total_bytes == facts.storage_bytes
    assert measurement.cpu_nanoseconds > 0 and measurement.memory_used_bytes > 0


async def test_metrics_count_each_result_across_restarts(autojump_clock: MockClock) -> None:
    slow, errored = Probe(period_seconds=9, success_threshold=2), Probe(period_seconds=20)
    wanted = container(startup_probe=Probe(), readiness_probe=slow, liveness_probe=errored)

    async def run(probe: Probe, container: Container, container_id: str) -> None:
        if probe is errored:
            port_number(container, "missing")
        await trio.sleep(5 if probe is slow else 0.2)

    probes = ContainerProbes(run, lambda *_: None, lambda *_: None, AsyncMock())
    async with trio.open_nursery() as nursery:
        for container_id in ("1", "2"):
            probes.follow({container_id: wanted}, PodStatus(), nursery)
            await trio.sleep(25)
        probes.follow({}, PodStatus(), nursery)
    text = series.probes([(Pod(metadata=ObjectMeta(namespace="n", name="p", uid="u")), probes)]).decode()
    samples = [each for family in text_string_to_metric_families(text) for each in family.samples]
    counts = [each for each in samples if each.name == "prober_probe_total"]
    assert {(each.labels["probe_type"], each.labels["result"]): each.value for each in counts} == {
        ("Startup", "successful"): 2,
        ("Readiness", "failed"): 6,
        ("Liveness", "unknown"): 4,
    }
    assert counts[0].labels.items() >= {"namespace": "n", "pod": "p", "pod_uid": "u", "container": wanted.name}.items()
    durations = {each.labels["probe_type"]: each.value for each in samples if each.name.endswith("_seconds_sum")}
    assert durations == {"Startup": pytest.approx(0.4), "Readiness": 0, "Liveness": 0}


@pytest.mark.parametrize(
    ("stall_seconds", "answer_seconds", "result"), [(5, 0.2, "successful"), (5, 9, "unknown"), (0, 9, "failed")]
)
async def test_stalled_worker_does_not_fail_a_probe(autojump_clock, stall_seconds, answer_seconds, result):
    async def attempt(probe):
        await trio.sleep(0.01)
        autojump_clock.jump(stall_seconds)
        await trio.sleep(answer_seconds)

    states, totals = [], defaultdict(ProbeTotals)
    probed = container(liveness_probe=Probe(failure_threshold=1))
    with trio.move_on_after(60):
        await run_probes(
            probed, ProbeState(container_id="c"), attempt, states.append, lambda *_: None, totals, AsyncMock()
        )
    assert set(totals["Liveness"].results) == {result}
    assert any(each.unhealthy for each in states) == (result == "failed")


async def test_container_that_a_backup_has_paused_is_not_probed(autojump_clock: MockClock, monkeypatch) -> None:
    async def run(probe: Probe, container: Container, container_id: str) -> None:
        await trio.sleep_forever()

    states = []
    monkeypatch.setattr("orchestr8.worker.agent.host.volumes.freezer._paused", paused := {"1"})
    probes = ContainerProbes(run, lambda _, state: states.append(state), lambda *_: None, AsyncMock())
    async with trio.open_nursery() as nursery:
        probes.follow({"1": container(liveness_probe=Probe(period_seconds=1))}, PodStatus(), nursery)
        await trio.sleep(30)
        assert not states[-1].unhealthy
        paused.clear()
        await trio.sleep(30)
        assert states[-1].unhealthy
        probes.follow({}, PodStatus(), nursery)


async def test_probe_that_a_pause_interrupts_does_not_count(tmp_path, monkeypatch) -> None:
    started, ended = trio.Event(), trio.Event()

    async def run(probe: Probe, container: Container, container_id: str) -> None:
        started.set()
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    (group := tmp_path / f"libpod-{(container_id := 'a' * 64)}").mkdir()
    monkeypatch.setattr(freezer, "find_writers", lambda _: [group / "freezer"])
    probed = container(liveness_probe=Probe(failure_threshold=1, timeout_seconds=3600, period_seconds=3600))
    probes = ContainerProbes(run, lambda *_: None, lambda *_: None, AsyncMock())
    async with trio.open_nursery() as nursery:
        probes.follow({container_id: probed}, PodStatus(), nursery)
        await started.wait()
        async with freezer.paused("/data", tmp_path):
            with trio.fail_after(60):
                await ended.wait()
        assert not probes.totals[probed.name]["Liveness"].results
        probes.follow({}, PodStatus(), nursery)


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (["Traceback:", *["  File x"] * 500, "OSError: refused"], "Traceback: ... OSError: refused"),
        (["no database", "try later"], "no database\ntry later"),
    ],
)
async def test_a_long_output_keeps_its_first_and_last_line(lines, message):
    @asynccontextmanager
    async def run(*_):
        chunks = [*((2, f"{each}\n".encode()) for each in lines), None]
        yield Mock(receive=AsyncMock(side_effect=chunks), exit_code=AsyncMock(return_value=1))

    probe, unused = Probe(exec=ExecAction(command=("check",))), dict.fromkeys(("ip", "host", "lookup"))
    with pytest.raises(ProbeFailed) as caught:
        await run_handler(probe, Pod(), Container(name="a"), "id", runtime=Mock(exec=run), **unused)
    assert caught.value.message == message


async def test_passing_probes_share_whole_seconds_and_failing_ones_keep_their_period(autojump_clock, nursery) -> None:
    async def attempt(probe: Probe) -> None:
        times.append(trio.current_time())
        await trio.sleep(0.01)
        if len(times) > 3:
            raise ProbeFailed("down")

    times: list[float] = []
    await trio.sleep(0.3)
    schedule = ProbeSchedule(probe := Probe(period_seconds=5), AsyncMock(), is_starting=False)
    nursery.start_soon(_Prober("Readiness", probe, schedule, attempt, Mock(), ProbeTotals()).run_periodically, Mock())
    await trio.sleep(26)
    assert times == pytest.approx([0.3, 5, 10, 15, 20.01, 25.02])
