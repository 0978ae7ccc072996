"""Build the URLs of dashboard pages. lib/addresses.js does the same in the browser. Pure."""

from __future__ import annotations

from urllib.parse import quote

DASHBOARD_PATH = "/ui"
NO_NAMESPACE = "-"
OWN_GROUP = "ops.orchestr8.io"  # Argo CD has a kind named Application too
_WORKLOADS = frozenset(
    {"cronjob", "daemonset", "deployment", "job", "replicaset", "replicationcontroller", "statefulset"}
)


def page_address(server: str, *parts: str, login_code: str = "") -> str:
    """Return the URL of a page. Browsers do not send the fragment, so the login code stays out of server logs."""
    page = "/".join(quote(part, safe="") for part in parts)
    login = f"?login={login_code}" if login_code else ""
    return f"{server.rstrip('/')}{DASHBOARD_PATH}/#/{page}{login}"


def object_page(kind: str, namespace: str, name: str, group: str = "") -> tuple[str, ...]:
    """Return the URL path segments of the most informative page for an object."""
    match kind := kind.lower():
        case "application" if group == OWN_GROUP:
            return "apps", namespace, name
        case "pod":
            return "pod", namespace, name
        case "node":
            return "nodes", name
        case "source":
            return ("sources",)
        case "service":
            return "network", namespace, name
        case "persistentvolume" | "persistentvolumeclaim":
            return ("storage",)
    return "workloads" if kind in _WORKLOADS else "history", namespace or NO_NAMESPACE, kind, name
