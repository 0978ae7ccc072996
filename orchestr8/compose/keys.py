"""The table of all Compose keys: how each is parsed, or why it is unsupported. Add new keys here.

The converter implements every key that is parsed here, and reports unsupported values itself. docs/reference/compose.md
documents each key.
"""

from __future__ import annotations

import posixpath
from typing import Any

from orchestr8.compose import values
from orchestr8.compose.settings import SETTINGS, SETTINGS_KEY
from orchestr8.compose.shapes import ListOf, MapOf, Required, Shape, Short, UnsupportedKey
from orchestr8.compose.values import count, flag, number, one_of, seconds, size_bytes, text

SECRETS_DIR, CONFIGS_DIR = "/run/secrets", "/"


def _ignored(why: str, *harmless: Any) -> UnsupportedKey:
    return UnsupportedKey(why, harmless=harmless)


def _rejected(why: str, *harmless: Any) -> UnsupportedKey:
    return UnsupportedKey(why, is_refused=True, harmless=harmless)


def _file_references(directory: str) -> ListOf:
    fields = {"source": Required(text), "target": text, "uid": text, "gid": text, "mode": values.file_mode}
    return ListOf(fields, values.granted, lambda each: target_of(each, directory))


def target_of(granted: dict[str, Any], directory: str) -> str:
    """Return the path of a secret or config in the container."""
    return values.container_path(posixpath.join(directory, granted.get("target") or granted["source"]))


_TEXTS = ListOf(text)
_PAIRS = Short(values.pairs, MapOf(values.optional_text))
_CPU = _ignored("set CPU with cpus or deploy.resources")
_MEMORY = _ignored("set memory with mem_limit or deploy.resources", False)
_PIDS = _ignored("the cluster's podPidsLimit applies to every pod")
_ADDRESS = _ignored("a pod has one interface, and the cluster assigns its address: reach it by name")
_NETWORK = _ignored("all pods are on the cluster's network")
_LABELS = _ignored("labels are supported only on services")
_MODELS = _rejected("there is no model runner: run the model's server as a service")
_TEMPLATE = _rejected("templates are not expanded: put the values in the file")
_ROLLBACK = _ignored("a failed update stops; roll it back with `orchestr8 rollout undo app/PROJECT`", "pause", 0)
_RESTARTS = _ignored("containers restart with a backoff from 10 s to 5 min")
_HOOK_CONTEXT = _rejected("a hook always runs with its container's settings", False)

_PORT: Shape = {
    "target": Required(values.target_port),
    "published": values.published_port,
    "host_ip": values.address,
    "protocol": values.protocol,
    "mode": one_of("ingress", "host"),
    "app_protocol": text,
    "name": text,
}
_MOUNT: Shape = {
    "type": Required(one_of("bind", "volume", "tmpfs", "image", "cluster", "npipe")),
    "source": text,
    "target": Required(values.container_path),
    "read_only": flag,
    "x-backup": flag,
    "consistency": _ignored("a mount is always consistent", "consistent", "cached", "delegated"),
    "bind": {
        "propagation": text,
        "create_host_path": flag,
        "recursive": _ignored("submounts are always included", "enabled"),
        "selinux": _ignored("SELinux labels are not set"),
    },
    "volume": {"nocopy": flag, "subpath": text, "labels": _LABELS},
    "tmpfs": {"size": size_bytes, "mode": _ignored("a tmpfs is writable by every user in the container", 0o1777)},
    "image": {"subpath": text},
}
_GPUS = ListOf(
    {
        "capabilities": _TEXTS,
        "count": text,
        "device_ids": _TEXTS,
        "driver": text,
        "options": _ignored("driver options are not supported"),
    }
)
_HOOKS = ListOf(
    {"command": Required(values.command)}
    | dict.fromkeys(("user", "privileged", "working_dir", "environment"), _HOOK_CONTEXT)
)
_DEPLOY: Shape = {
    "mode": one_of("replicated", "global", "replicated-job", "global-job"),
    "replicas": count,
    "labels": _PAIRS,
    "endpoint_mode": one_of("vip", "dnsrr"),
    "resources": {
        "limits": {"cpus": number, "memory": size_bytes, "pids": _PIDS},
        "reservations": {
            "cpus": number,
            "memory": size_bytes,
            "devices": _GPUS,
            "generic_resources": ListOf(
                {"discrete_resource_spec": Required({"kind": Required(text), "value": Required(count)})}
            ),
        },
    },
    "restart_policy": {
        "condition": one_of("none", "on-failure", "any", "no", "always", "unless-stopped"),
        "max_attempts": count,
        "delay": _RESTARTS,
        "window": _RESTARTS,
    },
    "placement": {
        "constraints": _TEXTS,
        "preferences": ListOf({"spread": Required(text)}),
        "max_replicas_per_node": count,
    },
    "update_config": {
        "parallelism": count,
        "delay": seconds,
        "order": one_of("start-first", "stop-first"),
        **dict.fromkeys(("failure_action", "monitor", "max_failure_ratio"), _ROLLBACK),
    },
    "rollback_config": _ROLLBACK,
}
# These keys are checked only when building, because a project may also use images that were built elsewhere.
UNSUPPORTED_BUILD_KEYS = ("additional_contexts", "dockerfile_inline", "entitlements", "privileged", "ssh")
BUILD_HINTS = (
    *("cache_from", "cache_to", "extra_hosts", "isolation", "labels", "network", "no_cache_filter", "platforms"),
    *("provenance", "sbom", "shm_size", "tags", "ulimits"),
)
_BUILD: Shape = {
    **dict.fromkeys(("context", "dockerfile", "target"), text),
    **dict.fromkeys(("no_cache", "pull"), flag),
    **dict.fromkeys((*UNSUPPORTED_BUILD_KEYS, *BUILD_HINTS), bool),
    "args": _PAIRS,
    "secrets": _file_references(SECRETS_DIR),
}
SERVICE: Shape = {
    # process
    "image": text,
    "build": Short(lambda value: value if isinstance(value, dict) else {"context": value or "."}, _BUILD),
    "pull_policy": text,
    "platform": text,
    "command": values.command,
    "entrypoint": values.command,
    "working_dir": text,
    "environment": _PAIRS,
    "env_file": ListOf(
        {"path": Required(text), "required": flag, "format": one_of("raw", "")},
        values.env_files,
        lambda each: each["path"],
    ),
    "stdin_open": flag,
    "tty": flag,
    "init": flag,
    "labels": _PAIRS,
    "label_file": _TEXTS,
    "annotations": _PAIRS,
    "extends": Short(values.extends, {"service": Required(text), "file": text}),
    "profiles": _TEXTS,
    # lifecycle
    "depends_on": Short(
        values.dependencies,
        MapOf(
            {
                "condition": one_of("service_started", "service_healthy", "service_completed_successfully"),
                "required": flag,
                "restart": flag,
            }
        ),
    ),
    "healthcheck": {
        "test": values.health_test,
        "disable": flag,
        "retries": count,
        **dict.fromkeys(("interval", "timeout", "start_period", "start_interval"), seconds),
    },
    "restart": values.restart,
    "stop_grace_period": seconds,
    "stop_signal": text,
    "post_start": _HOOKS,
    "pre_stop": _HOOKS,
    "scale": count,
    "deploy": _DEPLOY,
    # resources and security
    "cpus": number,
    "mem_limit": size_bytes,
    "mem_reservation": size_bytes,
    "gpus": Short(values.gpus, _GPUS),
    "devices": ListOf(
        {"source": Required(text), "target": Required(text), "permissions": Required(values.device_permissions)},
        values.devices,
        lambda device: device["target"],
    ),
    "runtime": text,
    "user": text,
    "group_add": _TEXTS,
    "privileged": flag,
    "read_only": flag,
    "cap_add": _TEXTS,
    "cap_drop": _TEXTS,
    "security_opt": _TEXTS,
    "sysctls": _PAIRS,
    "pid": text,
    "ipc": text,
    # network
    "ports": ListOf(
        _PORT, values.ports, lambda port: tuple(port.get(key) for key in ("host_ip", "published", "target", "protocol"))
    ),
    "expose": _TEXTS,
    "networks": Short(
        values.names,
        MapOf(
            {"aliases": _TEXTS}
            | dict.fromkeys(("ipv4_address", "ipv6_address", "link_local_ips", "mac_address"), _ADDRESS)
            | dict.fromkeys(("interface_name", "driver_opts", "priority", "gw_priority"), _ADDRESS)
        ),
    ),
    "network_mode": text,
    "links": _TEXTS,
    "container_name": text,
    "hostname": text,
    "extra_hosts": values.extra_hosts,
    "dns_search": _TEXTS,
    "dns_opt": _TEXTS,
    # files
    "volumes": ListOf(_MOUNT, values.mounts, lambda mount: mount["target"]),
    "volumes_from": _TEXTS,
    "tmpfs": _TEXTS,
    "shm_size": size_bytes,
    "secrets": _file_references(SECRETS_DIR),
    "configs": _file_references(CONFIGS_DIR),
    # ignored
    "attach": _ignored("`up` never shows logs: use `orchestr8 compose logs -f`", False),
    "blkio_config": _ignored("disks are not throttled"),
    "cgroup": _ignored("each container has its own cgroup namespace", "private"),
    "cgroup_parent": _ignored("the node chooses the cgroup"),
    **dict.fromkeys(("cpu_count", "cpu_percent", "cpu_shares", "cpu_quota", "cpu_period"), _CPU),
    **dict.fromkeys(("cpu_rt_period", "cpu_rt_runtime", "cpuset"), _CPU),
    **dict.fromkeys(("mem_swappiness", "memswap_limit", "oom_kill_disable", "oom_score_adj"), _MEMORY),
    "device_cgroup_rules": _ignored("a container may open only its `devices`, unless it is privileged"),
    "develop": _ignored("files are not watched"),
    "dns": _ignored(
        "pods use the cluster DNS, which resolves services and forwards other names to the node's DNS servers"
    ),
    "domainname": _ignored("pods use the cluster's domain"),
    "external_links": _ignored("reach a service of another project as SERVICE.PROJECT"),
    "isolation": _ignored("only Linux nodes are supported", "default"),
    "logging": _ignored("the node stores and rotates logs, and log collectors read them there"),
    "mac_address": _ADDRESS,
    "pids_limit": _PIDS,
    "pull_refresh_after": _ignored("with `pull_policy: refresh`, every `up` pulls the image"),
    "storage_opt": _ignored("a container's file system cannot be configured"),
    "ulimits": _ignored("a container may open 1,048,576 files, and inherits the node's other limits"),
    "userns_mode": _ignored("containers use the node's user IDs", "host"),
    "uts": _ignored("a pod uses the node's hostname only with network_mode: host"),
    # rejected
    "credential_spec": _rejected("only Linux nodes are supported"),
    "models": _MODELS,
    "pre_start": _rejected("make it a service, and depend on it with service_completed_successfully"),
    "provider": _rejected("Docker plugins cannot run here"),
    "use_api_socket": _rejected("nodes do not run Docker", False),
}
_DEFINITION: Shape = {"name": text, "external": flag, "labels": _LABELS}
_NETWORK_DEFINITION: Shape = _DEFINITION | {
    "internal": flag,
    "attachable": flag,
    "driver": _ignored(_NETWORK.why, "bridge", "overlay"),
    "enable_ipv4": _ignored(_NETWORK.why, True),
    "enable_ipv6": _ignored(_NETWORK.why, False),
    "driver_opts": _NETWORK,
    "ipam": _NETWORK,
}
_VOLUME_DEFINITION: Shape = _DEFINITION | {
    "driver": _rejected(
        "create a PersistentVolumeClaim for that storage, and mark the volume `external: true`", "local"
    ),
    "driver_opts": MapOf(text),
}
_FILE_DEFINITION: Shape = _DEFINITION | {"file": text, "environment": text, "template_driver": _TEMPLATE}
_SECRET_DRIVER = _rejected("create a Secret, and mark this secret `external: true`")
FILE: Shape = {
    "version": text,
    "name": text,
    "include": ListOf({"path": Required(_TEXTS), "env_file": _TEXTS, "project_directory": text}, values.includes),
    "services": MapOf(SERVICE),
    "networks": MapOf(Short(values.definition, _NETWORK_DEFINITION)),
    "volumes": MapOf(Short(values.definition, _VOLUME_DEFINITION)),
    "secrets": MapOf(
        Short(values.definition, _FILE_DEFINITION | {"driver": _SECRET_DRIVER, "driver_opts": _SECRET_DRIVER})
    ),
    "configs": MapOf(Short(values.definition, _FILE_DEFINITION | {"content": text})),
    "models": _MODELS,
    SETTINGS_KEY: SETTINGS,
}
