"""The routes below /orchestr8/v1. Each handler lives with its feature, so the API server does not import any."""

from __future__ import annotations

import functools
from collections.abc import Mapping

from orchestr8.master.apiserver.deps import AdminRoute, ApiDeps, OwnRoute
from orchestr8.master.apiserver.messages import AnyResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.audit.search import AuditSearch
from orchestr8.master.dashboard import join_token
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.master.grants import route as grants
from orchestr8.master.history import workload_revisions
from orchestr8.master.history.application_releases import read_releases
from orchestr8.master.history.recorder import History
from orchestr8.master.hosts import application_usage, control, images, site_traffic, usage_history
from orchestr8.master.ingress import certificates_route, host_route
from orchestr8.master.ingress.acme.dns01 import route as dns01_check
from orchestr8.master.logs.route import LogsRoute
from orchestr8.master.operations import route as operations
from orchestr8.master.sources import route as sources
from orchestr8.master.status import masters_route, problems_route
from orchestr8.master.storage.trash import route as trash
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.whatif.route import WhatIf

_FEATURE_ROUTES = (
    *("app-forms", "app-releases", "builds", "clones", "databases", "deploy-plan", "drains", "earlier-data", "edit"),
    *("exports", "live", "node-restores", "rewind", "site-checks", "volumes", "reach", "why", "awake"),
)


def _import_handler(name: str) -> OwnRoute:
    """Import the handler of a large feature on its first request. See optional_features.py."""
    answer: OwnRoute
    match name:
        case "app-forms":
            from orchestr8.master.applications.form_route import answer
        case "app-releases":
            from orchestr8.master.applications.route import answer
        case "awake":
            from orchestr8.master.sleep.route import answer
        case "builds":
            from orchestr8.master.hosts.builds import answer
        case "clones":
            from orchestr8.master.clones.route import answer
        case "databases":
            from orchestr8.master.databases.route import answer
        case "deploy-plan":
            from orchestr8.master.applications.preview import answer
        case "drains":
            from orchestr8.master.drain.route import answer
        case "earlier-data":
            from orchestr8.master.storage.trash.earlier_data import answer
        case "edit":
            from orchestr8.master.dashboard.edit import answer
        case "exports":
            from orchestr8.master.exports.route import answer
        case "live":
            from orchestr8.master.dashboard.live import answer
        case "node-restores":
            from orchestr8.master.node_restore.route import answer
        case "rewind":
            from orchestr8.master.past.route import answer
        case "site-checks":
            from orchestr8.master.past.site_route import answer
        case "volumes":
            from orchestr8.master.storage.route import answer
        case "reach":
            from orchestr8.master.explain.route import reach as answer
        case "why":
            from orchestr8.master.explain.route import why as answer
    return answer


async def _answer_feature(name: str, deps: ApiDeps, call: Call) -> AnyResponse:
    return await _import_handler(name)(deps, call)


async def _answer_history(history: History, deps: ApiDeps, call: Call) -> AnyResponse:
    from orchestr8.master.history.route import answer

    return await answer(history, survey_trash, deps, call)


# The routes that have no state of their own.
ROUTES: Mapping[str, OwnRoute] = {
    **{name: functools.partial(_answer_feature, name) for name in _FEATURE_ROUTES},
    "images": AdminRoute(images.answer),
    "masters": AdminRoute(masters_route.answer),
    "nodes": AdminRoute(control.control),
    "status": AdminRoute(problems_route.answer_status),
    "trash": AdminRoute(trash.answer),
    "operations": operations.answer,
    "usage": usage_history.answer,
    "join-token": join_token.answer,
    "grants": grants.answer,
    "sources": sources.answer,
    "wake": sources.wake,
    "ingress-certificates": certificates_route.answer,
    "gateway-certificates": certificates_route.answer_for_gateways,
    "ingress-hosts": host_route.answer,
    "dns01-check": dns01_check.answer,
    "problems": problems_route.answer,
}


def route_table(
    sessions: BrowserSessions, history: History, audit: AuditSearch, cluster_cidr: str
) -> dict[str, OwnRoute]:
    """Return the routes that every master serves."""
    return {
        **ROUTES,
        "app-usage": functools.partial(application_usage.answer, functools.partial(read_releases, history)),
        "audit": audit.answer,
        "history": functools.partial(_answer_history, history),
        "logs": LogsRoute().answer,
        "revisions": functools.partial(workload_revisions.answer, history),
        "session": sessions.answer,
        "traffic": functools.partial(site_traffic.answer, functools.partial(workload_revisions.rollout_times, history)),
        "whatif": WhatIf(cluster_cidr).answer,
    }
