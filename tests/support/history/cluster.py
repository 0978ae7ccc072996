"""An API server with change history, on a store that timestamps transactions as a master does."""

from __future__ import annotations

import dataclasses
import functools
from urllib.parse import urlencode

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.history import route
from orchestr8.master.history.recorder import History
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.store.command import Delete, Key, Put, Txn
from tests.support.apiserver.local_api import Api

ANN = ClientCertificate("ann", ("system:masters",))
BOB = ClientCertificate("bob", ())
VIEWER = ClientCertificate("vera", ("orchestr8:viewers",))
MERGE = "application/merge-patch+json"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


def deployment(name="web", image="nginx:1", replicas=2):
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "web", "image": image}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


class HistoryApi(Api):
    def __init__(self):
        super().__init__()
        commit, clock = self.store._commit, self.deps.clock
        self.store._commit = lambda txn: commit(msgspec.structs.replace(txn, unix_millis=clock.unix_millis()))
        self.history = History(self.store, clock, None)
        self.deps = dataclasses.replace(self.deps, history=self.history)
        self.serve(history=functools.partial(route.answer, self.history, survey_trash))

    def serve(self, **routes):
        self.deps = dataclasses.replace(self.deps, routes={**self.deps.routes, **routes})
        self.handler = ApiHandler(self.deps)

    async def history_call(self, what, subject="", method="GET", who=ANN, **query):
        """Call a history endpoint. ``subject`` is RESOURCE/NAMESPACE/NAME."""
        named = dict(zip(("resource", "namespace", "name"), subject.split("/"), strict=True)) if subject else {}
        return await self.call(method, f"/orchestr8/v1/history/{what}?{urlencode(named | query)}", who=who)

    async def read(self, what, subject="", **how):
        answer = await self.history_call(what, subject, **how)
        assert answer.status == 200, answer.body
        return answer.value

    async def lines(self, what, subject="", fields=("reason", "author", "message"), **how):
        entries = (await self.read(what, subject, **how))["entries"]
        return [tuple(each[name] for name in fields) for each in reversed(entries)]

    async def revert(self, subject, **how):
        """Plan and apply a revert, assert that every step succeeded, and return the plan."""
        plan = await self.read("revert", subject, **how)
        done = await self.read("revert", subject, method="POST", plan=plan["plan"], **how)
        assert [each["problem"] for each in done["steps"]] == [""] * len(plan["steps"])
        return plan

    async def grant(self, user, role, namespace):
        group = "rbac.authorization.k8s.io"
        binding = {
            "metadata": {"name": f"{user}-{role}"},
            "subjects": [{"kind": "User", "name": user, "apiGroup": group}],
            "roleRef": {"kind": "ClusterRole", "name": role, "apiGroup": group},
        }
        await self.request("POST", f"/apis/{group}/v1/namespaces/{namespace}/rolebindings", binding)

    def write(self, document, kind=None):
        """Write as a controller does."""
        metadata = document["metadata"]
        key = Key(kind or document["kind"], metadata.get("namespace", ""), metadata["name"])
        result = self.store.commit(Txn("", (), (Put(key, codec.encode(codec.from_builtins(key.kind, document))),)))
        assert not result.error, result

    def remove(self, *key):
        assert not self.store.commit(Txn("", (), (Delete(Key(*key)),))).error

    def empty_namespace(self, name):
        """Do the work of the controllers for a namespace that was deleted."""
        view = self.store.view()
        for stored in [each for kind in view.kinds() for each in view.stored_list(kind, name)]:
            self.remove(*stored.key)
        self.remove("Namespace", "", name)


async def establish_definitions(api):
    """Mark new CRDs as established, as their controller does, until cancelled."""
    async with api.store.watch(0) as batches:
        async for batch in batches:
            for change in batch:
                if change.key.kind == "CustomResourceDefinition" and change.before is None:
                    await trio.sleep(0.05)  # like the real controller, finish only after the response is sent
                    created = msgspec.json.decode(change.after.json)
                    established = {"type": "Established", "status": "True"}
                    status = {
                        **created["status"],
                        "acceptedNames": created["spec"]["names"],
                        "conditions": [established],
                    }
                    api.write({**created, "status": status})
