"""Tests of the blocking and the trio way to run a program, which must behave alike."""

from __future__ import annotations

import functools
import os
import select
import signal

import pytest
import trio

from orchestr8.util import async_programs, programs
from orchestr8.util.programs import ProgramFailed, ProgramTimeout

SECONDS = 60


def run_under_trio(command, **options):
    return trio.run(functools.partial(async_programs.run_program, command, **options))


@pytest.fixture(params=[programs.run_program, run_under_trio])
def run(request):
    return request.param


def test_program_may_fill_all_three_pipes(run):
    data = os.urandom(1 << 20)
    script = "echo first >&2; head -c 1000000 /dev/zero >&2; cat; echo last >&2; exit 3"
    done = run(["sh", "-c", script], seconds=SECONDS, stdin=data)
    assert (done.returncode, done.stdout) == (3, data)
    assert done.stderr.startswith(b"first\n") and done.stderr.endswith(b"last\n") and len(done.stderr) == 16 * 1024
    with pytest.raises(ProgramFailed, match=r"^sh failed with exit code 3: first .* \.\.\. .*last$"):
        done.check()
    assert done.check(also_ok=3) is done


def test_program_need_not_read_its_input(run):
    assert run(["true"], seconds=SECONDS, stdin=bytes(1 << 20)).returncode == 0


@pytest.mark.parametrize("script", ["exec sleep 600", "exec sleep 600 >&- 2>&-"])
def test_program_is_killed_at_its_deadline(run, script):
    watched, held = os.pipe()
    with pytest.raises(ProgramTimeout, match=r"^sh timed out after 0\.1 s$"):
        run(["sh", "-c", script], seconds=0.1, pass_fds=[held])
    os.close(held)
    assert select.select([watched], [], [], 0)[0], "the program still holds the pipe"
    os.close(watched)


def test_endless_output_fails_the_program(run, monkeypatch):
    monkeypatch.setattr(programs, "_STDOUT_BYTES_MAX", 1 << 20)
    with pytest.raises(ProgramFailed, match="cat printed more than 1 MiB"):
        run(["cat", "/dev/zero"], seconds=SECONDS)


def test_missing_program_raises_the_usual_error(run):
    with pytest.raises(FileNotFoundError):
        run(["no-such-program"], seconds=SECONDS)


async def test_error_in_the_block_is_not_wrapped_and_kills_the_descendants():
    watched, held = os.pipe()
    command = ["sh", "-c", "sleep 600 & echo started; wait"]
    with pytest.raises(KeyError):
        async with async_programs.open_program(command, seconds=SECONDS, kill_group=True, pass_fds=[held]) as program:
            os.close(held)
            assert await program.receive() == b"started\n"
            raise KeyError
    assert program.process.returncode == -signal.SIGKILL
    with trio.fail_after(SECONDS):
        async with trio.lowlevel.FdStream(watched) as pipe:
            assert await pipe.receive_some() == b""


async def test_program_can_clean_up_before_it_is_killed():
    command = ["sh", "-c", "trap 'exit 7' TERM; echo started; while :; do sleep 0.01; done"]
    async with async_programs.open_program(command, seconds=SECONDS, stop_seconds=SECONDS) as program:
        await program.receive()
    assert program.process.returncode == 7
