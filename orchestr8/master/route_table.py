"""Routes under /orchestr8/v1 that run with the caller's permissions (see apiserver/own_routes.py)."""

from __future__ import annotations

import functools

from orchestr8.master.apiserver.deps import OwnRoute
from orchestr8.master.audit.search import AuditSearch
from orchestr8.master.dashboard import edit, live
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.master.explain import route
from orchestr8.master.history import route as history_route
from orchestr8.master.history import workload_revisions
from orchestr8.master.history.recorder import History
from orchestr8.master.hosts import usage_history
from orchestr8.master.ingress import certificates_route
from orchestr8.master.logs.route import LogsRoute
from orchestr8.master.sources import route as sources
from orchestr8.master.status import problems_route
from orchestr8.master.whatif.route import WhatIf


def route_table(
    sessions: BrowserSessions, history: History, audit: AuditSearch, cluster_cidr: str
) -> dict[str, OwnRoute]:
    return {
        "audit": audit.answer,
        "history": functools.partial(history_route.answer, history),
        "logs": LogsRoute().answer,
        "usage": usage_history.answer,
        "session": sessions.answer,
        "live": live.answer,
        "edit": edit.answer,
        "sources": sources.answer,
        "wake": sources.wake,
        "whatif": WhatIf(cluster_cidr).answer,
        "why": route.why,
        "reach": route.reach,
        "revisions": functools.partial(workload_revisions.answer, history),
        "ingress-certificates": certificates_route.answer,
        "gateway-certificates": certificates_route.answer_for_gateways,
        "problems": problems_route.answer,
    }
