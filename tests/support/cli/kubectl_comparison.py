"""A harness that runs the real kubectl and our CLI against two API servers with the same contents.

Both programs must print the same output and leave the same state.
"""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio
import trio.testing
from click.testing import CliRunner, Result

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from orchestr8.cli.main import main
from orchestr8.master.history import workload_revisions
from orchestr8.master.history.recorder import History
from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api

# Fields that are generated for each object or that identify the client.
_OWN = ("uid", "resourceVersion", "creationTimestamp", "managedFields", "generation")
_OWN_OF_SPEC = ("clusterIP", "clusterIPs")

_AGE = re.compile(r"\b[0-9]+s\b *")

State = dict[tuple[str, str, str], Any]


class BothPrograms:
    """A runner of one command with both programs. ``theirs`` and ``ours`` are their API servers."""

    def __init__(self, theirs: Api, ours: Api, kubectl: Kubectl, kubectl_on_ours: Kubectl) -> None:
        self.theirs, self.ours = theirs, ours
        self.kubectl, self.kubectl_on_ours = kubectl, kubectl_on_ours
        self.kubeconfig = kubectl_on_ours.kubeconfig()

    async def put(self, path: str, document: dict[str, Any]) -> None:
        for api in (self.theirs, self.ours):
            await api.request("POST", path, document)

    async def patch(self, path: str, change: dict[str, Any]) -> None:
        for api in (self.theirs, self.ours):
            await api.request("PATCH", path, change, content_type="application/merge-patch+json")

    async def __call__(
        self, *words: str, stdin: str = "", fails: bool = False, editor: str = "", own_words: bool = False
    ) -> str:
        """Run and compare both programs, and return our stdout. With ``own_words``, the output may differ."""
        results: dict[str, Any] = {}

        async def run(name: str, program: Callable[..., Awaitable[Any]], **how: Any) -> None:
            results[name] = await program(*words, stdin=stdin, editor=editor, **how)

        async with trio.open_nursery() as nursery:  # each program has its own server, so they can run concurrently
            nursery.start_soon(partial(run, "theirs", self.kubectl, code=None))
            nursery.start_soon(run, "ours", self.cli)
        theirs, ours = results["theirs"], results["ours"]
        transcript = f"kubectl: {theirs}\n\norchestr8: {ours.exit_code} {ours.output}\n{ours.exception!r}"
        assert (theirs.returncode != 0, ours.exit_code != 0) == (fails, fails), transcript
        assert own_words or _lines(ours.stdout) == _lines(theirs.stdout), transcript
        await trio.testing.wait_all_tasks_blocked()  # until _end_pods has removed the pods that the command deleted
        ours_left, theirs_left = left_by(self.ours), left_by(self.theirs)
        assert ours_left == theirs_left, difference(theirs_left, ours_left)
        return ours.stdout

    async def cli(self, *words: str, stdin: str = "", editor: str = "") -> Result:
        home = str(self.kubeconfig.parent)
        around = {"KUBECONFIG": str(self.kubeconfig), "HOME": home, "KUBE_EDITOR": editor}
        run = partial(CliRunner().invoke, main, list(words), input=stdin, env=around)
        return await trio.to_thread.run_sync(run)


def _lines(text: str) -> list[str]:
    """Return the lines without ages and without kubectl's trailing padding."""
    return [_AGE.sub("0s ", line).rstrip(" ") for line in text.split("\n")]


def left_by(api: Api) -> State:
    """Return every stored object without its server-generated fields."""
    view = api.store.view()
    state: State = {}
    for kind in view.kinds():
        for stored in view.stored_list(kind):
            document = codec.to_builtins(stored.obj)
            if "Operation" in (document.get("kind"), document.get("involvedObject", {}).get("kind")):
                continue  # kubectl drains without a record
            metadata, spec = document["metadata"], document.get("spec")
            name = (kind, metadata.get("namespace", ""), metadata["name"])
            document["metadata"] = {key: value for key, value in metadata.items() if key not in _OWN}
            if "deletionTimestamp" in metadata:  # each server has its own clock
                document["metadata"]["deletionTimestamp"] = "set"
            if kind == "Service" and spec.get("clusterIP") != "None":
                document["spec"] = {key: value for key, value in spec.items() if key not in _OWN_OF_SPEC}
            state[name] = document
    return state


def difference(theirs: State, ours: State) -> str:
    return "\n".join(
        f"{name}\n  kubectl:   {json.dumps(theirs.get(name))}\n  orchestr8: {json.dumps(ours.get(name))}"
        for name in sorted({*theirs, *ours})
        if theirs.get(name) != ours.get(name)
    )


@asynccontextmanager
async def both(directory: Path) -> AsyncIterator[BothPrograms]:
    theirs, ours = Api(), Api()
    object.__setattr__(ours.deps, "history", history := History(ours.store, ours.deps.clock, None))
    revisions = partial(workload_revisions.answer, history)
    object.__setattr__(ours.deps, "routes", {**ours.deps.routes, "revisions": revisions})
    for name in ("theirs", "ours"):
        (directory / name).mkdir()
    async with trio.open_nursery() as nursery:
        for api in (theirs, ours):
            nursery.start_soon(_end_pods, api)
        async with (
            kubectl_for(theirs, directory / "theirs") as kubectl,
            kubectl_for(ours, directory / "ours") as for_ours,
        ):
            yield BothPrograms(theirs, ours, kubectl, for_ours)
        nursery.cancel_scope.cancel()


async def _end_pods(api: Api) -> None:
    """Remove terminating pods at once, as nodes do when their containers have stopped."""
    async with api.store.watch(api.store.revision) as changes:
        async for batch in changes:
            for change in batch:
                pod = change.after.obj if change.after is not None else None
                if isinstance(pod, Pod) and pod.metadata.deletion_timestamp is not None:
                    path = f"/api/v1/namespaces/{pod.metadata.namespace}/pods/{pod.metadata.name}"
                    await api.call("DELETE", path, {"gracePeriodSeconds": 0})
