"""Runs ``ip``, ``nft``, ``conntrack`` and other network tools. No other module in this package starts processes.

nft rules are listed only when another program may have changed them. To detect that, this module reads the host's
ruleset generation (about 30 microseconds) and subtracts this process's own changes.
"""

from __future__ import annotations

import json
import shlex
from typing import Any

import trio

from orchestr8.distributions.host import install_command
from orchestr8.distributions.table import TOOLS
from orchestr8.util.async_programs import run_program
from orchestr8.util.programs import ProgramFailed
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.netfilter import ruleset_generation
from orchestr8.worker.network.routing_changes import RoutingChanges

MAX_CONCURRENT_COMMANDS = 4  # a command takes a few ms of CPU; more would only contend for the kernel's lock
_COMMAND_SECONDS = 300.0
_LISTING_SECONDS = 300.0  # maximum cache age: the kernel does not notify of everything, such as lifetimes

# The tools are in sbin, which is not in the PATH of every root shell.
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ENVIRONMENT = {"PATH": PATH, "LC_ALL": "C"}  # we parse messages, so they must be in English
_PACKAGES = {**TOOLS, "bridge": TOOLS["ip"]}


class CommandRunner:
    """Runs tools with limited concurrency, and distinguishes our rule changes from those of other processes."""

    def __init__(self) -> None:
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_COMMANDS)
        self.rule_changes = 0  # the number of successful nft transactions
        self._transactions_running = 0
        self.routing_changes = RoutingChanges()
        self._listings: dict[tuple[str, ...], tuple[tuple[int, float], str]] = {}

    async def run(self, *argv: str, stdin: str = "") -> str:
        """Return the command's standard output. Raises NetworkFailed if the tool fails or is missing."""
        async with self._limiter:
            try:
                done = await run_program(argv, seconds=_COMMAND_SECONDS, stdin=stdin.encode(), env=_ENVIRONMENT)
            except ProgramFailed as error:
                raise NetworkFailed(str(error)) from error
            except (FileNotFoundError, PermissionError) as error:
                remedy = install_command(_PACKAGES.get(argv[0], argv[0]))
                raise NetworkFailed(f"{argv[0]} is not installed on this node: {remedy}") from error
            except OSError as error:  # no process can be started right now
                raise NetworkFailed(f"cannot start {argv[0]}: {error.strerror}") from error
        if done.returncode != 0:
            message = done.error_text[:2000]
            raise NetworkFailed(f"`{shlex.join(argv)}` exited with code {done.returncode}: {message}")
        self.rule_changes += argv[0] == "nft" and "-f" in argv
        return done.stdout.decode()

    async def ip_json(self, *arguments: str) -> list[dict[str, Any]]:
        """Return the objects that ``ip -j`` prints."""
        return parse_ip_json(await self.run("ip", "-j", *arguments))

    async def ip_listing(self, *arguments: str) -> str:
        """Return the ``ip -j`` output for links, addresses, routes or rules, cached until one of them changes."""
        moment = self.routing_changes.count(), next_tick(_LISTING_SECONDS)
        listed_at, text = self._listings.get(arguments, (None, ""))
        if listed_at != moment:
            text = await self.run("ip", "-j", *arguments)
            self._listings[arguments] = moment, text
        return text

    async def nft(self, text: str) -> None:
        """Run nft commands in one transaction."""
        self._transactions_running += 1
        try:
            await self.run("nft", "-f", "-", stdin=text)
        finally:
            self._transactions_running -= 1

    async def list_nft_table(self, family: str, name: str, *options: str) -> str | None:
        """Return the table as nft prints it, or None if it does not exist."""
        try:
            return await self.run("nft", *options, "list", "table", family, name)
        except NetworkFailed as error:
            if "No such file or directory" in error.message:
                return None
            raise

    def read_generation(self) -> int | None:
        """Return the host's ruleset generation, or None if the kernel does not report it."""
        return ruleset_generation()

    def foreign_rule_changes(self) -> int | None:
        """Return a counter of the rule changes made by other processes, or None if it is unknown.

        It is unknown if the kernel does not report changes, and while a transaction of ours is running, because the
        kernel counts the transaction before we do. Changes made with iptables-legacy are not counted.
        """
        generation = None if self._transactions_running else self.read_generation()
        return None if generation is None else generation - self.rule_changes

    async def ip(self, *lines: str, force: bool = False) -> None:
        """Run commands with one ``ip -batch``, which stops at the first failure unless ``force`` is set."""
        await self.run("ip", *(["-force"] if force else []), "-batch", "-", stdin="".join(f"{li}\n" for li in lines))


def parse_ip_json(text: str) -> list[dict[str, Any]]:
    """Parse the output of ``ip -j``, which prints nothing, or empty objects, for filtered entries."""
    objects: list[dict[str, Any]] = [entry for entry in json.loads(text or "[]") if entry]
    return objects
