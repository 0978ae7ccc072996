"""A master finds out that its host needs a reboot, within the restrictions of its unit."""

from __future__ import annotations

import trio

from orchestr8.distributions.updates import reboot_reason_from_files
from tests.support.units.restrictions import MASTER_UNIT, call_restricted


async def test_flag_file_is_found_although_the_kernel_modules_are_inaccessible(tmp_path):
    (tmp_path / "run").mkdir()
    (tmp_path / "run/reboot-required").touch()
    (tmp_path / "usr/lib/modules").mkdir(mode=0, parents=True)  # as with ProtectKernelModules=
    arguments = (reboot_reason_from_files, "6.1.0-9-amd64", tmp_path)
    reason = await call_restricted(trio.to_thread.run_sync, *arguments, unit=MASTER_UNIT)
    assert reason == "updates were installed since it booted"
