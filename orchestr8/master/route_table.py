"""The routes below /orchestr8/v1. Each handler lives with its feature, so the API server does not import any."""

from __future__ import annotations

import functools
from collections.abc import Mapping

from orchestr8.master.apiserver.deps import AdminRoute, OwnRoute
from orchestr8.master.applications import preview as deploy_plan
from orchestr8.master.applications import route as app_releases
from orchestr8.master.audit.search import AuditSearch
from orchestr8.master.clones import route as clones
from orchestr8.master.dashboard import edit, join_token, live
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.master.databases import route as databases
from orchestr8.master.drain import route as drains
from orchestr8.master.explain import route as explain
from orchestr8.master.history import route as history_route
from orchestr8.master.history import workload_revisions
from orchestr8.master.history.recorder import History
from orchestr8.master.hosts import builds, control, images, site_traffic, usage_history
from orchestr8.master.ingress import certificates_route, host_route
from orchestr8.master.ingress.acme.dns01 import route as dns01_check
from orchestr8.master.logs.route import LogsRoute
from orchestr8.master.operations import route as operations
from orchestr8.master.rewind import route as rewind
from orchestr8.master.sources import route as sources
from orchestr8.master.status import masters_route, problems_route
from orchestr8.master.storage import route as volumes
from orchestr8.master.storage.rollback import points_route
from orchestr8.master.storage.rollback import route as rollback
from orchestr8.master.storage.trash import earlier_data
from orchestr8.master.storage.trash import route as trash
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.whatif.route import WhatIf

# The routes that have no state of their own.
ROUTES: Mapping[str, OwnRoute] = {
    "images": AdminRoute(images.answer),
    "masters": AdminRoute(masters_route.answer),
    "nodes": AdminRoute(control.control),
    "status": AdminRoute(problems_route.answer_status),
    "trash": AdminRoute(trash.answer),
    "volumes": volumes.answer,
    "operations": operations.answer,
    "drains": drains.answer,
    "usage": usage_history.answer,
    "live": live.answer,
    "edit": edit.answer,
    "deploy-plan": deploy_plan.answer,
    "app-releases": app_releases.answer,
    "clones": clones.answer,
    "databases": databases.answer,
    "builds": builds.answer,
    "earlier-data": earlier_data.answer,
    "join-token": join_token.answer,
    "sources": sources.answer,
    "wake": sources.wake,
    "why": explain.why,
    "restore-points": points_route.answer,
    "reach": explain.reach,
    "rewind": rewind.answer,
    "rollback": rollback.answer,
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
        "audit": audit.answer,
        "history": functools.partial(history_route.answer, history, survey_trash),
        "logs": LogsRoute().answer,
        "revisions": functools.partial(workload_revisions.answer, history),
        "session": sessions.answer,
        "traffic": functools.partial(site_traffic.answer, functools.partial(workload_revisions.rollout_times, history)),
        "whatif": WhatIf(cluster_cidr).answer,
    }
