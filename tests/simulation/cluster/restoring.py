"""Restore an earlier state into a running simulated cluster."""

import trio

from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.restore import VerifiedDump, put_in_place
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator


def back_up(world):
    return State.load(world.stores()[0].dump().chunks)


async def restore(world, backup):
    chunks = list(backup.dump_for_backup())

    async def read():
        for chunk in chunks:
            await trio.lowlevel.checkpoint()
            yield chunk

    async def saved():
        await trio.lowlevel.checkpoint()
        return BackupEntry(name="before", bytes=0)

    async def ignore(step):
        await trio.lowlevel.checkpoint()

    dump = VerifiedDump(len(chunks), backup.digest(), read)
    await put_in_place(world.stores()[0], dump, saved, NameGenerator(world.random), ignore)
