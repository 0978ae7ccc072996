"""Search for the fleet's secrets in everything that a viewer or a stranger can get."""

from __future__ import annotations

import base64
import json
import shlex
from collections.abc import Iterator

from tests.cluster.api import Api, Refused
from tests.cluster.cluster import API_PORT
from tests.fleet.fleet import Fleet
from tests.fleet.markers import MARKERS, find_secrets, spellings

Place = tuple[str, str]  # its name, and the text found there
_OWN_CREDENTIALS = ("git login", "alert channel", "backup target", "recovery key")
_GENERATED = "-service-password-"  # in the name of a Secret that a template has asked for
_FILES = ("", ".env", "prod.env", "token.txt", ".git/config", "settings.ini", "compose.yaml", "Dockerfile", "missing")
_ABOUT_THE_CLUSTER = (
    *("status", "status -o json", "doctor", "history -A --limit 9999", "timeline -A --limit 9999 -o json", "audit"),
    *("source list -A -o json", "volume list -A -o json", "notify list", "image list", "backup target show"),
)
_ABOUT_AN_APPLICATION = (
    *("describe", "why", "rollout history", "rollout follow", "rollback --dry-run", "set env --list", "export"),
    *("logs --all-containers --deleted", "logs --requests"),
)


def find_leaks(fleet: Fleet) -> list[str]:
    """Return each kind of secret with the place that shows it."""
    fleet.viewer_kubeconfig.write_text(fleet.shell("orchestr8 kubeconfig --viewer max", quiet=True))
    secrets = _list_secrets(fleet)
    places = [*_ask_the_api(fleet), *_run_commands(fleet), *_visit(fleet), *_read_images(fleet, secrets)]
    places.append(("alerts", json.dumps([body for _, body in fleet.alerts.got])))
    places.append(("an export without Secrets", fleet.shell("orchestr8 export - --no-secrets", quiet=True)))
    as_viewer = f"KUBECONFIG={fleet.viewer_kubeconfig} orchestr8 export - --no-secrets"
    places.append(("a viewer's export", fleet.shell(as_viewer, quiet=True)))
    leaks = [f"{kind} in {name}" for name, text in places for kind in find_secrets(secrets, text)]
    exported = find_secrets(secrets, fleet.shell("orchestr8 export - --for-kubernetes", quiet=True))
    own = {"Compose variable"} & MARKERS.keys() | {kind for kind in secrets if _GENERATED in kind}
    assert own <= set(exported), "the applications' own Secrets belong in the export"
    return leaks + [f"{kind} in an export for someone else" for kind in exported if kind in _OWN_CREDENTIALS]


def _list_secrets(fleet: Fleet) -> dict[str, str]:
    """Return the markers, and the secrets that the cluster has generated. Each marker must be in use."""
    secrets = {
        "recovery key": fleet.recovery_key.strip(),
        "backup target": max(fleet.bucket.credentials.values(), key=len),
    }
    for each in fleet.cluster.api.items("/api/v1/secrets"):
        keys = {"value"} if _GENERATED in each["metadata"]["name"] else {"DATABASE_PASSWORD", "tls.key"}
        for key in each.get("data", {}).keys() & keys:
            longest_line = max(base64.b64decode(each["data"][key]).decode().splitlines(), key=len)
            secrets[f"{key} of {each['metadata']['name']}"] = longest_line[-24:]
    assert sum(kind.startswith("DATABASE_PASSWORD") for kind in secrets) >= len({"bakery", "blog"} & {*fleet.names})
    assert any(_GENERATED in kind for kind in secrets) or "tracker" not in fleet.names
    return secrets | MARKERS


def _ask_the_api(fleet: Fleet) -> Iterator[Place]:
    """Yield every object that a viewer of the whole cluster can list, and each of its revisions in the history."""
    api = Api(fleet.cluster.inside, fleet.viewer_kubeconfig)
    versions = [
        "/api/v1",
        *(f"/apis/{each['preferredVersion']['groupVersion']}" for each in api.get("/apis")["groups"]),
    ]
    paths = [f"{version}/{each['name']}" for version in versions for each in api.get(version)["resources"]]
    for path in (each for each in paths if each.count("/") <= 4 and not each.endswith("/status")):
        try:
            yield path, json.dumps(api.get(path))
        except Refused as error:
            yield path, str(error)
    entries = json.loads(_as_viewer(fleet, "history -A --limit 9999 -o json"))["entries"]
    assert len(entries) > len(fleet.applications)
    for each in (each for each in entries if each["type"] == "change"):
        query = "&".join(f"{field}={each.get(field, '')}" for field in ("resource", "namespace", "name", "revision"))
        yield f"history of {each['kind']} {each['name']}", json.dumps(api.get(f"/orchestr8/v1/history/object?{query}"))


def _run_commands(fleet: Fleet) -> Iterator[Place]:
    commands = [
        *_ABOUT_THE_CLUSTER,
        *(f"{verb} app/{app.name} -n {app.namespace}" for app in fleet.applications for verb in _ABOUT_AN_APPLICATION),
    ]
    for each in fleet.cluster.api.items("/api/v1/pods"):
        commands.append(f"logs {each['metadata']['name']} -n {each['metadata']['namespace']} --all-containers")
    for each in commands:
        printed = _as_viewer(fleet, f"{each} 2>&1")
        assert "Usage: " not in printed, printed
        yield f"`{each}`", printed


def _as_viewer(fleet: Fleet, arguments: str) -> str:
    return fleet.shell(f"KUBECONFIG={fleet.viewer_kubeconfig} orchestr8 {arguments}", check=False, quiet=True)


def _visit(fleet: Fleet) -> Iterator[Place]:
    """Yield what the sites and the masters show to a stranger."""
    for application in fleet.applications:
        for path in _FILES:
            response = application.http.get(f"/{path}", headers={"Cookie": "", "Authorization": ""})
            yield f"{application.host}/{path}", f"{response.headers.raw}{response.text}"
    for path in ("metrics", "version", "ui/", "orchestr8/v1/status", "orchestr8/v1/sources"):
        url = f"https://{fleet.shell.host.ip}:{API_PORT}/{path}"
        yield f"/{path}", fleet.shell(f"curl -sSki {url}", quiet=True)


def _read_images(fleet: Fleet, secrets: dict[str, str]) -> Iterator[Place]:
    """Yield the configuration of each built image, and the lines of its files that have a secret."""
    patterns = " ".join(f"-e {shlex.quote(each)}" for value in secrets.values() for each in spellings(value))
    searched = set()
    for host in (each for each in fleet.cluster.workers if each.is_on):
        names = host.run(["podman", "images", "--format={{.Repository}}:{{.Tag}}"]).stdout.split()
        for name in {each for each in names if "/bakery:" in each or "/florist:" in each} - searched:
            script = f"podman image inspect {name}; cd $(podman image mount {name})/app; grep -rhoaF {patterns} ."
            yield f"image {name}", host.run(["sh", "-ec", f"{script} || [ $? = 1 ]; podman image umount {name}"]).stdout
            searched.add(name)
    assert len(searched) >= len({"bakery", "florist"} & {*fleet.names}), searched
