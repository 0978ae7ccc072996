"""Tests of translating to and from the API of Podman 4.3 and 5.4."""

from __future__ import annotations

import datetime as dt
import itertools
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import (
    EXIT_CODE_UNKNOWN,
    LABEL_POD_UID,
    ContainerPhase,
    ContainerSpec,
    Mount,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.isolation import ProcessLimits, ResourceLimits
from orchestr8.worker.runtime.sessions import OutputFrames

NEVER = "0001-01-01T00:00:00Z"
START, END = "2026-01-02T03:04:05.123456789Z", "2026-01-02T03:05:05Z"
FREE = ProcessLimits(rlimits={}, oom_score_min=-1000)


def inspected(status: str, *, started: str = START, finished: str = NEVER, code: int = 0, oom: bool = False) -> Any:
    state = {"Status": status, "StartedAt": started, "FinishedAt": finished, "ExitCode": code, "OOMKilled": oom}
    return {"Id": "c1", "State": {**state, "Pid": 7}, "Config": {"Labels": {}}, "Created": START}


@pytest.mark.parametrize(
    ("what", "inspection", "alive", "keeper", "phase", "code"),
    [
        ("never started", inspected("created", started=NEVER), False, False, ContainerPhase.CREATED, None),
        ("runs", inspected("running"), True, True, ContainerPhase.RUNNING, None),
        ("ended", inspected("exited", finished=END, code=3), False, False, ContainerPhase.EXITED, 3),
        ("host went down, as 4.3 tells it", inspected("created"), False, False, ContainerPhase.EXITED, -1),
        ("host went down, as 5.4 tells it", inspected("exited"), False, False, ContainerPhase.EXITED, -1),
        ("monitor and process killed, 4.3", inspected("running"), False, False, ContainerPhase.EXITED, -1),
        (
            "the same after a stop, 5.4",
            inspected("exited", finished=END, code=-1),
            False,
            False,
            ContainerPhase.EXITED,
            -1,
        ),
        ("monitor killed, process alive", inspected("running"), True, False, ContainerPhase.RUNNING, None),
    ],
)
def test_phase_reflects_the_actual_process_state(
    what: str, inspection: Any, alive: bool, keeper: bool, phase: ContainerPhase, code: int | None
) -> None:
    state = translate.container_state(inspection, alive=alive, monitor_alive=keeper, oom_kills=0)
    assert (state.phase, state.exit_code) == (phase, code), what
    assert state.pid == (7 if phase is ContainerPhase.RUNNING else 0)


@pytest.mark.parametrize(
    ("code", "flag", "kills", "verdict"),
    [
        (137, False, 1, True),  # 4.3: the flag is always false, so the cgroup's counter decides
        (137, True, 0, True),  # 5.4
        (137, False, 0, False),  # another process sent SIGKILL
        (3, True, 1, False),  # a child ran out of memory, and the main process kept running
    ],
)
def test_oom_killed_only_if_the_main_process_was_killed(code: int, flag: bool, kills: int, verdict: bool) -> None:
    inspection = inspected("exited", finished=END, code=code, oom=flag)
    state = translate.container_state(inspection, alive=False, monitor_alive=False, oom_kills=kills)
    assert state.oom_killed is verdict


@pytest.mark.parametrize(
    ("code", "limit_bytes", "killed", "verdict"),
    [
        (137, 16 << 20, False, True),  # the container ran out of memory before the counter could be read
        (137, 16 << 20, True, False),  # the worker sent SIGKILL
        (137, 0, False, False),  # the container had no limit to exceed
        (1, 16 << 20, False, False),
    ],
)
def test_unexplained_kill_counts_as_oom_if_the_counter_is_unreadable(
    code: int, limit_bytes: int, killed: bool, verdict: bool
) -> None:
    inspection = {**inspected("exited", finished=END, code=code), "HostConfig": {"Memory": limit_bytes}}
    state = translate.container_state(inspection, alive=False, monitor_alive=False, oom_kills=None, killed=killed)
    assert state.oom_killed is verdict


def test_lost_monitor_is_reported_before_and_after_exit() -> None:
    living = translate.container_state(inspected("running"), alive=True, monitor_alive=False, oom_kills=0)
    dead = translate.container_state(inspected("running"), alive=False, monitor_alive=False, oom_kills=0)
    assert living.monitor_lost and dead.monitor_lost and dead.exit_code == EXIT_CODE_UNKNOWN
    ended = translate.container_state(
        inspected("exited", finished=END, code=0), alive=False, monitor_alive=False, oom_kills=0
    )
    assert not ended.monitor_lost


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("2026-01-02T03:04:05.123456789Z", dt.datetime(2026, 1, 2, 3, 4, 5, 123456, dt.UTC)),
        ("2026-01-02T05:04:05.1+02:00", dt.datetime(2026, 1, 2, 3, 4, 5, 100000, dt.UTC)),
        ("2026-01-02T03:04:05Z", dt.datetime(2026, 1, 2, 3, 4, 5, 0, dt.UTC)),
        (NEVER, None),
        ("", None),
    ],
)
def test_go_timestamps_are_parsed(text: str, moment: dt.datetime | None) -> None:
    assert translate.parse_time(text) == moment


def test_container_request_includes_its_limits() -> None:
    sandbox = Sandbox(id="s1", pod_uid="u1", labels={}, netns="net", created_at=dt.datetime.now(dt.UTC))
    spec = ContainerSpec(
        name="main",
        attempt=2,
        image="i",
        limits=ResourceLimits(memory_bytes=1 << 26, cpu_millis=250, cpu_shares=100),
        pids_limit=50,
        oom_score_adj=-997,
        mounts=(Mount(source="/a", target="/b", read_only=True),),
    )
    body = translate.container_body(sandbox, spec, ProcessLimits(rlimits={"nofile": 20}, oom_score_min=0))
    assert body["resource_limits"] == {
        "memory": {"limit": 1 << 26, "swap": 1 << 26},
        "cpu": {"quota": 25_000, "period": 100_000, "shares": 100},
        "pids": {"limit": 50},
    }
    assert body["r_limits"] == [{"type": "nofile", "soft": 20, "hard": 20}]
    assert body["oom_score_adj"] == 0, "a confined root may not lower it"
    assert body["mounts"][0]["options"] == ["rbind", "rprivate", "ro"] and body["restart_policy"] == "no"
    assert "entrypoint" not in body and "command" not in body, "the image's own would be lost"
    body = translate.container_body(sandbox, spec, ProcessLimits(rlimits={}, oom_score_min=0, cgroup_v2=True))
    assert body["resource_limits"]["unified"] == {"cpu.weight": "4", "memory.oom.group": "1"}
    assert body["resource_limits"]["cpu"] == {"quota": 25_000, "period": 100_000}, "no shares for crun to convert"


@pytest.mark.parametrize(
    ("fields", "unset"),
    [
        ({}, ["container", "TERM"]),
        ({"tty": True}, ["container"]),
        ({"image_variables": frozenset({"container", "PATH"})}, ["TERM"]),
    ],
)
def test_variables_of_podman_are_unset_but_not_those_of_the_image(fields, unset) -> None:
    sandbox = Sandbox(id="s1", pod_uid="u1", labels={}, netns="net", created_at=dt.datetime.now(dt.UTC))
    spec = ContainerSpec(name="main", attempt=0, image="i", **fields)
    assert translate.container_body(sandbox, spec, FREE)["unsetenv"] == unset


@pytest.mark.parametrize(
    ("command", "args"),
    [
        pytest.param((), (), marks=pytest.mark.conformance("Containers, without command and arguments")),
        pytest.param((), ("a",), marks=pytest.mark.conformance("Containers, with arguments")),
        pytest.param(("c",), (), marks=pytest.mark.conformance("Containers, with command")),
        pytest.param(("c",), ("a",), marks=pytest.mark.conformance("Containers, with command and arguments")),
    ],
)
def test_command_and_arguments_override_those_of_the_image(command: tuple[str, ...], args: tuple[str, ...]) -> None:
    """Podman takes unset values from the image, but drops the image's arguments if the command is set."""
    sandbox = Sandbox(id="s1", pod_uid="u1", labels={}, netns="net", created_at=dt.datetime.now(dt.UTC))
    spec = ContainerSpec(name="main", attempt=0, image="i", command=command, args=args)
    body = translate.container_body(sandbox, spec, FREE)
    assert (body.get("entrypoint", []), body.get("command", [])) == (list(command), list(args))


@pytest.mark.parametrize("need", [{"host_network": True}, {"share_processes": True}, {"first_user_id": 1 << 30}])
def test_some_sandboxes_need_an_infra_container(need: dict[str, object]) -> None:
    spec = SandboxSpec(pod_uid="u", namespace="n", name="p", hostname="h", may_pin=True)
    assert translate.can_pin(spec) and not translate.can_pin(msgspec.structs.replace(spec, **need))


def test_only_the_infra_process_on_podman_4_runs_without_seccomp() -> None:
    spec = SandboxSpec(pod_uid="u", namespace="n", name="p", hostname="h")
    assert "security_opt" in translate.sandbox_body(spec, "infra", "4.3.1")
    assert "security_opt" not in translate.sandbox_body(spec, "infra", "5.4.2")
    sandbox = Sandbox(id="s1", pod_uid="u", labels={}, netns="net", created_at=dt.datetime.now(dt.UTC))
    assert "security_opt" not in translate.container_body(sandbox, ContainerSpec(name="c", attempt=0, image="i"), FREE)


def test_user_namespace_sets_id_mappings_and_idmapped_mounts() -> None:
    spec = SandboxSpec(pod_uid="u", namespace="n", name="p", hostname="h", first_user_id=1 << 30)
    ids = [{"container_id": 0, "host_id": 1 << 30, "size": 65_536}]
    body = translate.sandbox_body(spec, "infra", "5.4.2")
    assert body["idmappings"] == {"UIDMap": ids, "GIDMap": ids} and body["userns"] == {"nsmode": "private"}
    sandbox = Sandbox(id="s1", pod_uid="u", labels={}, netns="net", created_at=dt.datetime.now(dt.UTC))
    mounts = (Mount(source="/a", target="/a", idmapped=True), Mount(source="/b", target="/b"))
    made = translate.container_body(sandbox, ContainerSpec(name="c", attempt=0, image="i", mounts=mounts), FREE)
    assert ["idmap" in mount["options"] for mount in made["mounts"]] == [True, False]


def test_our_containers_are_recognised_by_label() -> None:
    assert translate.is_ours({"Labels": {LABEL_POD_UID: "u"}})
    assert not translate.is_ours({"Labels": None}) and not translate.is_ours({"Labels": {"app": "web"}})


@given(
    st.lists(st.tuples(st.sampled_from([1, 2]), st.binary(max_size=30)), max_size=10),
    st.lists(st.integers(0, 300), max_size=6),
)
def test_frames_are_demultiplexed_across_any_chunk_boundaries(frames: list[tuple[int, bytes]], cuts: list[int]) -> None:
    data = b"".join(bytes([channel, 0, 0, 0]) + len(text).to_bytes(4, "big") + text for channel, text in frames)
    edges = [0, *sorted(cut for cut in cuts if cut < len(data)), len(data)]
    reader, output = OutputFrames(), {"stdout": b"", "stderr": b""}
    for start, end in itertools.pairwise(edges):
        for channel, piece in reader.feed(data[start:end]):
            output[channel] += piece
    for number, name in ((1, "stdout"), (2, "stderr")):
        assert output[name] == b"".join(text for channel, text in frames if channel == number)
