"""Convert a service's process settings: image, command, environment, health check, resources and security. Pure."""

from __future__ import annotations

import re
import signal
from typing import Any

from orchestr8.api.images import names as image_names
from orchestr8.api.machinery import quantity
from orchestr8.api.validation import syntax
from orchestr8.applications.dollars import escape_dollars
from orchestr8.applications.names import object_name
from orchestr8.compose import values
from orchestr8.compose.files import is_hidden
from orchestr8.compose.objects import Notes, Object, filled
from orchestr8.compose.project import Service, shared_namespaces

_HEALTH_SECONDS, _START_INTERVAL_SECONDS, _RETRIES = 30, 5, 3  # Docker's defaults
_STOP_SECONDS = 10
_NEVER = 2**31 - 1  # used as failureThreshold, because Compose does not restart unhealthy containers
_PULL_POLICIES = {"always": "Always", "never": "Never"}
_PULLS_IF_MISSING = ("", "missing", "if_not_present", "build")
_PULLS_AT_UP = re.compile(r"always|refresh|daily|weekly|every_\w+")
_ROOT_OR_NUMBER = re.compile(r"|root|[0-9]{1,9}")
_ACCOUNT_NAME = re.compile(r"[0-9.@$-]*[A-Za-z_][A-Za-z0-9_.@$-]*")
_GPU_RESOURCES = {"": "nvidia.com/gpu", "nvidia": "nvidia.com/gpu", "amd": "amd.com/gpu"}
_UNCONFINED = {"seccomp": "seccompProfile", "apparmor": "appArmorProfile"}


def container(project: str, name: str, service: Service, notes: Notes) -> Object:
    """Return the container without its mounts and ports."""
    return filled(
        name=object_name(name),
        **_image(project, name, service, notes),
        **_command(service, notes),
        workingDir=service.get("working_dir"),
        env=[{"name": key, "value": escape_dollars(value)} for key, value in _environment(service, notes).items()],
        stdin=service.get("stdin_open") or None,
        tty=service.get("tty") or None,
        **probes(service),
        lifecycle=_lifecycle(service, notes),
        resources=_resources(service, notes),
        securityContext=_security_context(service, notes),
    )


def pod_fields(service: Service, notes: Notes) -> Object:
    """Return the process settings that apply to the whole pod."""
    for key, possible in (("pid", ("host",)), ("ipc", ("host", "private", "shareable", "none"))):
        if key in shared_namespaces(service) and "network_mode" not in shared_namespaces(service):
            notes.warn(key, "the two services run in one pod, so they also share their network and its ports")
        elif service.get(key) and service[key] not in possible and key not in shared_namespaces(service):
            notes.refuse(key, "a namespace can be shared only with the host or with a service of this project")
    groups = [_numeric_id("group_add", each, notes) for each in service.get("group_add", ())]
    # The pod's interface is created after the sysctls are set, and then inherits the defaults.
    sysctls = [
        {"name": key.replace(".conf.eth0.", ".conf.default."), "value": value or ""}
        for key, value in service.get("sysctls", {}).items()
    ]
    shares_processes = service.get("init") or "pid" in shared_namespaces(service)
    return filled(
        # Service link variables such as DB_PORT=tcp://... would override the variables that images read.
        enableServiceLinks=False,
        automountServiceAccountToken=False,
        terminationGracePeriodSeconds=service.get("stop_grace_period", _STOP_SECONDS),
        hostPID=service.get("pid") == "host" or None,
        hostIPC=service.get("ipc") == "host" or None,
        # The sandbox process then becomes PID 1 and reaps zombies.
        shareProcessNamespace=True if shares_processes else None,
        securityContext=filled(supplementalGroups=[each for each in groups if each is not None], sysctls=sysctls),
        os={"name": "linux"} if service.get("stop_signal") else None,  # required by stopSignal
    )


def named_ids(service: Service) -> Object:
    """Return the user and groups that the node must look up in the image, as Docker options."""
    user, _, group = service.get("user", "").partition(":")
    names = {key: name for key, name in (("user", user), ("group", group)) if not _ROOT_OR_NUMBER.fullmatch(name)}
    return filled(
        **names, groups=[each for each in service.get("group_add", ()) if not _ROOT_OR_NUMBER.fullmatch(each)]
    )


def is_pulled_at_up(service: Service) -> bool:
    return bool(_PULLS_AT_UP.fullmatch(service.get("pull_policy", "")))


def default_image(project: str, service: str) -> str:
    """Return the name under which a user can load the image of a service that has only ``build``."""
    return f"localhost/{object_name(project, service)}:latest"


def _image(project: str, name: str, service: Service, notes: Notes) -> Object:
    policy = service.get("pull_policy", "")
    if policy not in (*_PULL_POLICIES, *_PULLS_IF_MISSING) and not is_pulled_at_up(service):
        notes.ignore("pull_policy", f"{policy!r} is not a known policy, so the image is pulled if it is missing")
    image = service.get("image")
    if "build" in service:
        if not image:
            image, policy = default_image(project, name), "never"
        notes.warn(
            "build", f"images are not built unless you run `orchestr8 compose up --build`; the service uses {image}"
        )
    try:
        image_names.complete(image or "")
    except image_names.InvalidImageName:
        notes.refuse(
            "image",
            f"{image!r} is not a valid image name; check for an empty variable" if image else "an image is required",
        )
    return {"image": image, "imagePullPolicy": _PULL_POLICIES.get(policy, "IfNotPresent")}


def command_words(service: Service, key: str, command: str | list[str] | None, notes: Notes) -> list[str] | None:
    if not isinstance(command, str):
        return command
    words, rest = values.words(command)
    if rest:
        shown = rest[: 1 if is_hidden(service, key, f"{key}.command") else 30]
        notes.warn(
            key, f"the command is cut off before {shown!r}, as in Docker, because no shell runs it; use sh -c '...'"
        )
    return words


def _command(service: Service, notes: Notes) -> Object:
    entrypoint, command = (command_words(service, key, service.get(key), notes) for key in ("entrypoint", "command"))
    if entrypoint in ([], [""]):
        entrypoint, command = command, None
        if not entrypoint:
            notes.refuse("entrypoint", "an empty entrypoint requires a command")
    elif command == [] and entrypoint is None:
        notes.ignore("command", "an empty command does not clear the image's command; set the entrypoint too")
    return {
        "command": [escape_dollars(word) for word in entrypoint or ()],
        "args": [escape_dollars(word) for word in command or ()],
    }


def _environment(service: Service, notes: Notes) -> dict[str, str]:
    environment: dict[str, str] = service["environment"]
    for key, value in environment.items():
        if problem := syntax.env_name(key):
            notes.refuse(f"environment.{key}", problem)
        if "{{." in value:
            notes.warn(f"environment.{key}", "the value is used literally: Swarm templates are not expanded")
    return dict(sorted(environment.items()))


def probes(service: Service) -> Object:
    """Convert the health check to probes that control readiness but never restart the container."""
    check = service.get("healthcheck", {})
    kind, *words = check.get("test") or ["NONE"]
    if check.get("disable") or kind == "NONE":
        return {}
    probe: Object = {
        "exec": {"command": words if kind == "CMD" else ["/bin/sh", "-c", *words]},
        "timeoutSeconds": check.get("timeout") or _HEALTH_SECONDS,
        "periodSeconds": check.get("interval") or _HEALTH_SECONDS,
        "failureThreshold": check.get("retries") or _RETRIES,
    }
    starting = min(check.get("start_interval") or _START_INTERVAL_SECONDS, probe["periodSeconds"])
    if starting == probe["periodSeconds"]:
        return {"readinessProbe": probe}
    return {"readinessProbe": probe, "startupProbe": probe | {"periodSeconds": starting, "failureThreshold": _NEVER}}


def _lifecycle(service: Service, notes: Notes) -> Object:
    lifecycle: Object = {}
    for key, field in (("post_start", "postStart"), ("pre_stop", "preStop")):
        if len(hooks := service.get(key, ())) > 1:
            notes.refuse(key, "a container can have only one such hook: combine them with sh -c")
        elif hooks:
            lifecycle[field] = {"exec": {"command": command_words(service, key, hooks[0]["command"], notes)}}
    if written := service.get("stop_signal"):
        known = {key: each.name for each in signal.Signals for key in (each.name, each.name[3:], str(each.value))}
        if written.upper() not in known:
            notes.refuse("stop_signal", f"{written!r} is not a signal name such as SIGINT or SIGQUIT")
        lifecycle["stopSignal"] = known.get(written.upper())
    if service.get("healthcheck") and not {"test", "disable"} & set(service["healthcheck"]):
        notes.ignore("healthcheck", "the image's own health check is not run: set `test` here")
    return lifecycle


def _resources(service: Service, notes: Notes) -> Object:
    written = service.get("deploy", {}).get("resources", {})
    limited = {"cpus": service.get("cpus"), "memory": service.get("mem_limit"), **written.get("limits", {})}
    reserved = {"memory": service.get("mem_reservation"), **written.get("reservations", {})}
    for key in ("cpus", "memory"):
        if limited[key] and (reserved.get(key) or 0) > limited[key]:
            notes.refuse(f"deploy.resources.reservations.{key}", "the reservation exceeds the limit")
    limits = _amounts(limited)
    # Kubernetes defaults the request to the limit, which would keep pods off nodes that could run them.
    requests = dict.fromkeys(limits, "0") | _amounts(reserved)
    for each in reserved.get("generic_resources", ()):
        kind, count = each["discrete_resource_spec"]["kind"], each["discrete_resource_spec"]["value"]
        if "/" not in kind:
            notes.refuse(
                "deploy.resources.reservations.generic_resources",
                f"{kind!r} must be a qualified name, such as nvidia.com/gpu",
            )
        limits[kind] = str(count)
    for key, requested in (
        ("gpus", service.get("gpus")),
        ("deploy.resources.reservations.devices", reserved.get("devices")),
    ):
        for each in requested or ():
            limits |= _gpus(key, each, notes)
    if (runtime := service.get("runtime", "")) not in ("", "runc", "crun", "nvidia"):
        notes.refuse("runtime", "containers run with crun")
    for each in service.get("devices", ()):
        if not each["source"].startswith("/"):  # a CDI name, such as nvidia.com/gpu=all
            limits |= _cdi_device(each["source"], notes)
    if runtime == "nvidia" and _GPU_RESOURCES[runtime] not in limits:
        limits |= _gpus("runtime", {"driver": runtime}, notes)
    return filled(limits=limits, requests=requests)


def _cdi_device(name: str, notes: Notes) -> dict[str, str]:
    resource, is_cdi, _ = name.partition("=")
    if not is_cdi or "/" not in resource:
        notes.refuse("devices", f"{name!r} is neither an absolute path nor a CDI name such as nvidia.com/gpu=all")
        return {}
    notes.warn("devices", f"the container gets one {resource}, chosen by the node: request more in generic_resources")
    return {resource: "1"}


def _amounts(written: dict[str, Any]) -> dict[str, str]:
    cpus, memory = written.get("cpus"), written.get("memory")
    return filled(
        cpu=quantity.format_cpu(max(1, round(cpus * 1000))) if cpus else None,
        memory=quantity.format_bytes(memory) if memory else None,
    )


def _gpus(key: str, request: Object, notes: Notes) -> dict[str, str]:
    driver, count = request.get("driver", ""), request.get("count", "all")
    if driver not in _GPU_RESOURCES or (not driver and "gpu" not in request.get("capabilities", ["gpu"])):
        notes.refuse(
            key, "only the nvidia and amd GPU drivers are recognised: request other devices in generic_resources"
        )
        return {}
    if not count.isdecimal() or "device_ids" in request:
        count = str(len(request.get("device_ids", ())) or 1)
        notes.warn(
            key, f"the container gets {count} of a node's GPUs, chosen by the node: set `count` to change the number"
        )
    return {_GPU_RESOURCES[driver]: count}


def _numeric_id(key: str, written: str, notes: Notes) -> int | None:
    """Return the ID of a user or group, or None if it is unset or is a name for ``named_ids``."""
    if not _ROOT_OR_NUMBER.fullmatch(written):
        if not _ACCOUNT_NAME.fullmatch(written):
            notes.refuse(key, f"{written!r} is neither a name nor an ID of up to nine digits")
        return None
    return int(written.replace("root", "0")) if written else None


def _security_context(service: Service, notes: Notes) -> Object:
    user, _, group = service.get("user", "").partition(":")
    added, dropped = (
        [each.upper().removeprefix("CAP_") for each in service.get(key, ())] for key in ("cap_add", "cap_drop")
    )
    context = filled(
        runAsUser=_numeric_id("user", user, notes),
        runAsGroup=_numeric_id("user", group, notes),
        # A node that does not look up names then refuses to start the container, instead of running it as root.
        runAsNonRoot=True if "user" in named_ids(service) else None,
        privileged=service.get("privileged") or None,
        readOnlyRootFilesystem=service.get("read_only") or None,
        capabilities=filled(add=added, drop=[each for each in dropped if each not in added]),
        # Docker applies a seccomp profile by default, but Kubernetes does so only on request.
        seccompProfile=None if service.get("privileged") else {"type": "RuntimeDefault"},
    )
    for option in service.get("security_opt", ()):
        key, _, value = option.replace("=", ":", 1).partition(":")
        if key == "no-new-privileges" and (service.get("privileged") or {"SYS_ADMIN", "ALL"} & set(added)):
            notes.refuse(
                "security_opt", "no-new-privileges cannot be combined with privileged or the SYS_ADMIN capability"
            )
        elif key == "no-new-privileges":
            context["allowPrivilegeEscalation"] = value == "false"
        elif key in _UNCONFINED and value == "unconfined":
            context[_UNCONFINED[key]] = {"type": "Unconfined"}
        elif key == "apparmor" and value:
            own = {"type": "Localhost", "localhostProfile": value}
            context[_UNCONFINED[key]] = {"type": "RuntimeDefault"} if value == "docker-default" else own
        elif key == "label":
            notes.ignore("security_opt", f"{option}: SELinux labels are not set")
        else:
            notes.refuse("security_opt", f"{option}: use only no-new-privileges, apparmor and seccomp:unconfined")
    return context
