"""Tests of the stream of a volume's files."""

import subprocess

import trio

from orchestr8.util.async_programs import open_confined_view
from orchestr8.util.programs import CHUNK_BYTES
from orchestr8.worker.agent.host.volumes.archive import _run_tar


async def test_tar_works_ahead_so_that_a_slow_reader_gets_whole_chunks(tmp_path):
    (tmp_path / "file").write_bytes(b"x" * 2 * CHUNK_BYTES)
    arguments = ["--create", "--file=-", "."]
    async with open_confined_view(tmp_path) as view, _run_tar(view, arguments, subprocess.DEVNULL) as (tar, _):
        with trio.fail_after(60):
            await tar.process.wait()
        assert len(await tar.receive()) == CHUNK_BYTES
