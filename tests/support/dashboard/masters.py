"""Masters that share an in-memory store but issue their own login links, and a browser with a session."""

from __future__ import annotations

import copy
import dataclasses
import datetime as dt
import random
from contextlib import suppress

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import Unauthenticated
from orchestr8.master.access import service_accounts
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.dashboard import live
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.pki.ca import BACKDATED
from tests.support.apiserver.local_api import EPOCH_SECONDS, Api
from tests.support.rpc.services import ServiceCaller

SESSION = "/orchestr8/v1/session"
HOST = "m.example:6443"
YEAR_SECONDS = 365 * 86_400


def certificate(name: str, *groups: str, seconds: float = YEAR_SECONDS) -> ClientCertificate:
    return ClientCertificate(name, groups, "ca", EPOCH_SECONDS - BACKDATED.total_seconds(), EPOCH_SECONDS + seconds)


ROOT = certificate("root", "system:masters")


def masters(count: int = 2, **further_deps) -> list[Api]:
    first, all_sessions, apis = Api(), [], []
    first.store.put(Namespace(metadata=ObjectMeta(name="kube-system", uid="uid-kube-system")))

    def verify(token: str, since: dt.datetime | None = None):
        deps = first.deps
        with suppress(Unauthenticated):
            view, now = deps.store.view(), deps.clock.now()
            return service_accounts.verify_token(deps.trust.authorities, token, view, now, since=since).identity

    for number in range(count):

        async def ask_others(method, params, number=number):
            others = (each.service() for index, each in enumerate(all_sessions) if index != number)
            return [await method.call(ServiceCaller(each), params) for each in others]

        api = copy.copy(first)
        deps = dataclasses.replace(first.deps, verifier=verify, **further_deps)
        sessions = BrowserSessions(deps, f"https://m{number + 1}:6443", random.Random(number), ask_others)
        routes = {"session": sessions.answer, "live": live.answer}
        api.deps = dataclasses.replace(
            deps, verifier=sessions.verify, dashboard_fn=sessions.answer_page, routes=deps.routes | routes
        )
        api.handler = ApiHandler(api.deps)
        all_sessions.append(sessions)
        apis.append(api)
    return apis


class Browser:
    """The session that a login response started. ``how`` holds the arguments for a request in that session."""

    def __init__(self, answer) -> None:
        assert answer.status == 200, answer.body
        self.about = answer.value
        self.how = {
            "who": None,
            "host": HOST,
            "authorization": f"Session {self.about['key']}",
            "cookie": f"other=1; {answer.headers['set-cookie'].partition(';')[0]}",
        }

    async def status_at(self, api: Api, path: str = "/api/v1/pods", **changed) -> int:
        return (await api.call("GET", path, **{**self.how, **changed})).status


async def log_in(api: Api, **credential) -> Browser:
    return Browser(await api.call("POST", SESSION, host=HOST, **{"who": None, **credential}))


async def open_link(api: Api, code: str):
    return await api.call("POST", "/ui/login", who=None, host=HOST, orchestr8_login=code)


async def let_edit(api: Api, user: str, namespace: str) -> str:
    """Bind the role edit to a user, and return the path of the binding."""
    path = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings"
    role, subject = {"kind": "ClusterRole", "name": "edit"}, {"kind": "User", "name": user}
    await api.request("POST", path, {"metadata": {"name": user}, "roleRef": role, "subjects": [subject]})
    return f"{path}/{user}"
