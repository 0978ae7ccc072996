"""Derive an application's probes from its image's HEALTHCHECK and its host name. Pure.

Probes that the user has edited are left alone. The pod template records what was derived, so that the two can be told
apart, also after a rollback.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Iterable, Sequence

import msgspec

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.applications.objects import (
    PORT_NAME,
    STARTUP_SECONDS,
    Document,
    annotations_of,
    main_container,
    normalize_host,
    readiness_probes,
    set_annotation,
)

HEALTH_CHECK = "orchestr8.io/health-check"  # on a pod template: the ImageHealthCheck that its probes run, as JSON
PROBE_HOST = "orchestr8.io/probe-host"  # on a pod template: the Host header that was added to its probes
PROBES = ("startupProbe", "readinessProbe")
_HANDLERS = ("exec", "grpc", "httpGet", "tcpSocket")
_MIN_PATIENCE_SECONDS = 10  # a busy node may need several seconds to run a check at all


def use_path(container: Document, name: str, probe: Document) -> None:
    """Make a probe request the path of ``probe``, and keep its other settings."""
    old = container.get(name, {})
    if "httpGet" in old:
        container[name] = old | {"httpGet": old["httpGet"] | probe["httpGet"]}
    else:
        container[name] = probe | {key: old[key] for key in old if key not in _HANDLERS and "exec" not in old}


def use_health_check(deployment: Document, check: ImageHealthCheck | None) -> None:
    """Replace the default probes, or those of an earlier HEALTHCHECK, with those that suit the image."""
    template, container = deployment["spec"]["template"], main_container(deployment)
    earlier = recorded_check(template)
    has_port = any(e.get("name") == PORT_NAME for e in container.get("ports", ()))
    defaults = readiness_probes(PORT_NAME) if has_port else {}
    derived = _check_probes(earlier) if earlier else defaults
    if any(_handler(container.get(name, {})) != _handler(derived.get(name, {})) for name in PROBES):
        set_annotation(template, HEALTH_CHECK, "")
    elif check != earlier:
        for name in PROBES:
            container.pop(name, None)
        container.update(_check_probes(check) if check else defaults)
        set_annotation(template, HEALTH_CHECK, msgspec.json.encode(check).decode() if check else "")


def use_host_name(deployment: Document, hosts: Sequence[str]) -> None:
    """Make HTTP probes send the site's host name, because many frameworks reject any other."""
    template, container = deployment["spec"]["template"], main_container(deployment)
    earlier, host, is_used = annotations_of(template).get(PROBE_HOST), normalize_host(hosts[0]) if hosts else "", False
    for request in (container.get(name, {}).get("httpGet", {}) for name in PROBES):
        headers = request.get("httpHeaders", [])
        others = [each for each in headers if each["name"].lower() != "host"]
        is_derived = all(each in others or each["value"] == earlier for each in headers)
        if host and request.get("port") == PORT_NAME and is_derived:
            request["httpHeaders"], is_used = [*others, {"name": "Host", "value": host}], True
    if host:
        set_annotation(template, PROBE_HOST, host if is_used else "")


def has_failed_health_check(deployment: Document, pods: Iterable[Document], now: dt.datetime) -> bool:
    """Return whether a pod of the current template has failed the HEALTHCHECK for as long as Docker would allow.

    The startup probe is more patient, so that a slow start after a reboot does not cause a restart.
    """
    if (check := recorded_check(deployment["spec"]["template"])) is None:
        return False
    since = now - dt.timedelta(seconds=unhealthy_after_seconds(check))
    return any(
        dt.datetime.fromisoformat(started) <= since
        for pod in pods
        if _is_of_template(pod, deployment["spec"]["template"])
        for status in pod.get("status", {}).get("containerStatuses") or ()
        if status["name"] == main_container(deployment)["name"] and not status.get("ready")
        if (started := status.get("state", {}).get("running", {}).get("startedAt"))
    )


def unhealthy_after_seconds(check: ImageHealthCheck) -> int:
    return max(_patience_seconds(check), _MIN_PATIENCE_SECONDS)


def _is_of_template(pod: Document, template: Document) -> bool:
    fields = ("image", "command", "args", "env", "envFrom", "startupProbe")
    own, wanted = ([[e.get(field) for field in fields] for e in each["spec"]["containers"]] for each in (pod, template))
    is_leaving = "deletionTimestamp" in pod["metadata"]
    return not is_leaving and own == wanted and annotations_of(template).items() <= annotations_of(pod).items()


def recorded_check(template: Document) -> ImageHealthCheck | None:
    try:
        return msgspec.json.decode(annotations_of(template).get(HEALTH_CHECK, "null"), type=ImageHealthCheck | None)
    except msgspec.DecodeError:
        return None


def _patience_seconds(check: ImageHealthCheck) -> int:
    return _seconds(check.start_period_seconds + check.retries * check.interval_seconds)


def _seconds(duration: float) -> int:
    return min(max(math.ceil(duration), 1), 24 * 3600)


def _check_probes(check: ImageHealthCheck) -> Document:
    timings = {
        "startupProbe": (1, STARTUP_SECONDS + _patience_seconds(check)),
        "readinessProbe": (_seconds(check.interval_seconds), max(check.retries, 1)),
    }
    return {
        name: {
            "exec": {"command": list(check.command)},
            "timeoutSeconds": _seconds(check.timeout_seconds),
            "periodSeconds": period,
            "failureThreshold": failures,
        }
        for name, (period, failures) in timings.items()
    }


def _handler(probe: Document) -> Document:
    return {key: probe[key] for key in _HANDLERS if key in probe}
