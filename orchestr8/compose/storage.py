"""Convert a service's mounts: volumes, bind mounts, secrets, configs and env files. Pure."""

from __future__ import annotations

import base64
import posixpath
import re
from collections.abc import Iterator, Mapping

from orchestr8.api.machinery import quantity
from orchestr8.api.storage.host_directory import HOST_CLASS
from orchestr8.api.validation import syntax
from orchestr8.applications.names import digest, object_name
from orchestr8.compose import keys, values
from orchestr8.compose.bind_sources import BindClaim, BindSources, bound_device
from orchestr8.compose.binds import BACKUP_KEY, BindTarget
from orchestr8.compose.coolify.generated import USED_VALUES
from orchestr8.compose.files import VARIABLES, is_hidden
from orchestr8.compose.objects import Notes, Object, filled, labels, new_object, repository_of
from orchestr8.compose.project import FROM_ENV_FILES, LocalFile, Project

_CLAIM_SIZE = "100Mi"  # only a reservation: the volume grows as it fills, and a claim cannot shrink
_READABLE = 0o444
CLAIM_NAME = "x-claim-name"  # on an anonymous volume, if the name of its claim is already chosen
_ON_EVERY_HOST = ("/etc/localtime", "/etc/timezone")
_DEVICES_ON_EVERY_HOST = ("/dev/net/tun", "/dev/fuse", "/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")
_PROPAGATIONS = {"shared": "Bidirectional", "slave": "HostToContainer"}
_NO_NODE = "run this command on the node that has the path, or specify that node with --bind-node"


def claim_name(project: Project, volume: str) -> str:
    return object_name(project.volumes[volume].get("name") or volume)


def external_name(name: str, definition: Object) -> str:
    """Return the name of the Secret or ConfigMap of an external secret or config."""
    return object_name(definition.get("name") or name)


class Storage:
    """The mounts of one service, and the objects that they require.

    ``claims`` outlive the service. ``files`` are its Secrets and ConfigMaps. ``host_paths`` are the paths that do not
    exist on every node, and ``host_claims`` the claims that have such a path. ``filled_from_image`` are the volumes
    that are initialised from the image's content at the mount path. ``devices`` holds the permissions of the mounts
    that are devices. With ``shares_pod``, the volume names differ from those of the pod's other services.
    """

    def __init__(
        self,
        project: Project,
        name: str,
        sources: BindSources,
        binds: Mapping[str, BindTarget],
        notes: Notes,
        *,
        shares_pod: bool,
    ) -> None:
        self._project, self._name, self._sources, self._binds, self._notes = project, name, sources, binds, notes
        self._service = project.services[name]
        self._prefix = (name,) if shares_pod else ()
        self.devices: dict[str, str] = {}
        self.volumes: list[Object] = []
        self._mounts: dict[str, Object] = {}
        self.claims: dict[str, Object] = {}  # by the Compose key that requires each claim
        self.files: list[Object] = []
        self.host_paths: list[str] = []
        self.host_claims: list[BindClaim] = []
        self._inner: dict[str, tuple[BindTarget, bool | None]] = {}
        self.filled_from_image: list[str] = []
        self.has_binds = False
        for owner, mount in self._declared_mounts(name):
            self._mount_volume(owner, mount)
        self._mount_memory()
        self._mount_devices()
        for section, directory in (("secrets", keys.SECRETS_DIR), ("configs", keys.CONFIGS_DIR)):
            for granted in self._service.get(section, ()):
                self._mount_secret_or_config(section, granted, keys.target_of(granted, directory))
        for target, (bind, read_only) in self._inner.items():
            if target not in self._mounts:
                self._mount_bound(target, bind, read_only)
        self.env_from = self._env_from()

    @property
    def mounts(self) -> list[Object]:
        """Return the mounts, with parent directories first."""
        return [self._mounts[target] for target in sorted(self._mounts)]

    @property
    def claim_names(self) -> set[str]:
        return {each["persistentVolumeClaim"]["claimName"] for each in self.volumes if "persistentVolumeClaim" in each}

    def _declared_mounts(self, name: str) -> list[tuple[str, Object]]:
        """Return the mounts of a service and of its volumes_from, each with the service that defines it."""
        service, found = self._project.services[name], {}
        for each in service.get("volumes_from", ()):
            other, _, mode = each.partition(":")
            if other == "container" or other not in self._project.services:
                self._notes.refuse("volumes_from", f"{each!r} is not an active service of this project")
                continue
            for owner, mount in self._declared_mounts(other):
                found[mount["target"]] = owner, (mount | {"read_only": True} if mode == "ro" else mount)
        return list((found | {mount["target"]: (name, mount) for mount in service.get("volumes", ())}).values())

    def _add(self, target: str, source: Object, **options: object) -> None:
        """Mount a source. Mounts of the same source share a volume, except for emptyDir."""
        name = object_name(*self._prefix, target, digest(target)[:4])
        same = [each for each in self.volumes if each == {**each, **source} and "emptyDir" not in source]
        if not same:
            self.volumes.append({"name": name, **source})
        self._mounts[target] = filled(name=same[0]["name"] if same else name, mountPath=target, **options)

    def _mount_volume(self, owner: str, mount: Object) -> None:
        kind, target, source = mount["type"], mount["target"], mount.get("source")
        device = bound_device(self._project.volumes[source]) if kind == "volume" and source else ""
        if BACKUP_KEY in mount and kind != "bind" and not device:
            self._notes.ignore("volumes", f"{BACKUP_KEY}: only a bind mount has this key; annotate the claim instead")
        if device:
            self._check_driver_options(str(source), {"bind"})
            sub_path = mount.get("volume", {}).get("subpath", "")
            self._mount_bound(target, self._binds[device], mount.get("read_only") or None, sub_path)
        elif kind == "volume":
            volume = self._named_volume(source) if source else self._anonymous_volume(owner, mount)
            sub_path = mount.get("volume", {}).get("subpath")
            self._add(target, volume, readOnly=mount.get("read_only") or None, subPath=sub_path)
            if not mount.get("volume", {}).get("nocopy") and not sub_path:
                self.filled_from_image.append(self._mounts[target]["name"])
        elif kind == "tmpfs":
            self._add(target, _in_memory(mount.get("tmpfs", {}).get("size")), readOnly=mount.get("read_only") or None)
        elif kind == "bind" and source:
            self._mount_bind(mount)
        elif kind == "image" and source:
            self._add(target, {"image": {"reference": source}}, subPath=mount.get("image", {}).get("subpath"))
        else:
            self._notes.refuse("volumes", f"{target}: " + (f"type {kind}" if source else "its source is missing"))

    def _named_volume(self, name: str) -> Object:
        definition = self._project.volumes[name]
        if options := definition.get("driver_opts"):
            return self._volume_from_driver_options(name, options)
        if self._service.get("deploy", {}).get("mode") == "global":
            self._notes.refuse(
                "volumes", f"{name} is on one node, but a global service runs on every node: use a bind mount"
            )
        claim = claim_name(self._project, name)
        if not definition.get("external"):
            self._claim(f"volumes.{name}", claim, labels(self._project.name))
        return {"persistentVolumeClaim": {"claimName": claim}}

    def _anonymous_volume(self, owner: str, mount: Object) -> Object:
        service, target = self._project.services[owner], mount["target"]
        deploy = service.get("deploy", {})
        if deploy.get("mode") == "global" or deploy.get("replicas", service.get("scale", 1)) > 1:
            remedy = "a bind mount" if deploy.get("mode") == "global" else "a named volume"
            self._notes.refuse(
                "volumes",
                f"{target} is an anonymous volume or a VOLUME of the image, whose files would be deleted with each of "
                f"the service's pods: mount {remedy} there, or a tmpfs if they may be lost",
            )
            return {"emptyDir": {}}
        claim = mount.get(CLAIM_NAME) or object_name(owner, target)
        self._claim(f"services.{owner}.volumes {target}", claim, labels(self._project.name, owner))
        return {"persistentVolumeClaim": {"claimName": claim}}

    def _claim(self, key: str, name: str, own_labels: dict[str, str]) -> None:
        spec: Object = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": _CLAIM_SIZE}}}
        self.claims[key] = new_object("PersistentVolumeClaim", name, own_labels, spec=spec)
        generated = ",".join(self._project.template.secrets) if self._project.template else ""
        self.claims[key]["metadata"]["annotations"] = filled(**{USED_VALUES: generated})

    def _volume_from_driver_options(self, name: str, options: Mapping[str, str]) -> Object:
        mount_options = _mount_options(options)
        kind, device, notes = options.get("type"), options.get("device", ""), self._notes.below(f"volumes.{name}")
        if kind in ("nfs", "nfs4") and (server := mount_options.get("addr") or device.rpartition(":")[0]):
            share = filled(server=server, path=device.rpartition(":")[2], readOnly="ro" in mount_options or None)
            source, known = {"nfs": share}, {"addr", "ro"}
        elif kind == "tmpfs":
            notes.warn("driver_opts", "each pod gets its own tmpfs")
            source, known = self._tmpfs(mount_options.get("size")), {"size"}
        else:
            notes.refuse(
                "driver_opts",
                "only nfs, tmpfs and o=bind can be mounted: create a PersistentVolumeClaim and set `external: true`",
            )
            return {"emptyDir": {}}
        self._check_driver_options(name, known)
        return source

    def _check_driver_options(self, name: str, known: set[str]) -> None:
        written = _mount_options(self._project.volumes[name]["driver_opts"])
        if others := [each for each in written if each not in (*known, "rw")]:
            why = f"{', '.join(others)}: mounts use the default options"
            self._notes.below(f"volumes.{name}").ignore("driver_opts.o", why)

    def _host_path(self, path: str, path_type: str = "") -> Object:
        if path not in _ON_EVERY_HOST:
            self.has_binds = True
            self.host_paths.append(path)
        return {"hostPath": filled(path=path, type=path_type)}

    def _mount_devices(self) -> None:
        for each in self._service.get("devices", ()):
            source, target = posixpath.normpath(each["source"]), posixpath.normpath(each["target"])
            if not source.startswith("/"):
                continue  # a CDI name, which becomes a resource
            if not target.startswith("/"):
                self._notes.refuse("devices", f"{target!r} must be an absolute path in the container")
            is_everywhere = source in _DEVICES_ON_EVERY_HOST
            self._add(target, {"hostPath": {"path": source}} if is_everywhere else self._host_path(source))
            self.devices[target] = each["permissions"]

    def _mount_bind(self, mount: Object) -> None:
        source, options = mount["source"], mount.get("bind", {})
        bind = self._binds[source]
        if posixpath.basename(source) == "docker.sock":
            why = f"{source}: nodes do not run Docker or a compatible API"
            if repository_of(self._service.get("image", "")) == "traefik":
                why += f". Ingress replaces Traefik: remove the service {self._name}, and any depends_on that names it"
            self._notes.refuse("volumes", why)
        elif not (bind.claim or bind.path):
            self._mount_copy(mount)
        else:
            propagation = _PROPAGATIONS.get(options.get("propagation", "").removeprefix("r"))
            if propagation == "Bidirectional" and not self._service.get("privileged"):
                self._notes.refuse("volumes", f"{source}: shared mount propagation requires a privileged container")
            if options.get("create_host_path") is False:
                self._notes.ignore("volumes", f"create_host_path: {source} is always created if it is missing")
            self._mount_bound(mount["target"], bind, mount.get("read_only") or None, propagation=propagation)

    def _mount_bound(
        self, target: str, bind: BindTarget, read_only: bool | None, sub_path: str = "", propagation: str | None = None
    ) -> None:
        source = self._bind_claim(bind.claim) if bind.claim else self._host_path(bind.path, bind.path_type)
        sub_path = "/".join(filter(None, (bind.sub_path, sub_path)))
        self._add(target, source, readOnly=read_only, mountPropagation=propagation, subPath=sub_path)
        for rest, inner in bind.inner:
            if read_only and inner.claim and not inner.claim.path:  # its mount point could not be created
                self._notes.warn("volumes", f"{target} lacks the files of {inner.claim.key}: mount that path too")
            else:
                self._inner[posixpath.join(target, rest)] = inner, read_only

    def _bind_claim(self, claim: BindClaim) -> Object:
        if self._service.get("deploy", {}).get("mode") == "global":
            self._notes.refuse("volumes", f"{claim.key} is on one node, but a global service runs on every node")
        key = f"the bind mount {claim.key}"
        self._claim(key, claim.name, labels(self._project.name))
        if claim.is_in_place:
            self.has_binds = True
            self.host_claims.append(claim)
            self.claims[key]["spec"]["storageClassName"] = HOST_CLASS
        self.claims[key]["metadata"]["annotations"] |= claim.annotations
        return {"persistentVolumeClaim": {"claimName": claim.name}}

    def _mount_copy(self, mount: Object) -> None:
        self.has_binds = True
        advice = "use a named volume for data" + ("" if self._sources.is_deploy else f", or {_NO_NODE}")
        try:
            files = self._sources.read(mount["source"])
        except ValueError as error:
            self._notes.refuse("volumes", f"{error}, so it cannot be copied: {advice}")
            return
        if not mount.get("read_only"):
            self._notes.warn("volumes", f"{mount['target']} is a read-only copy: add `:ro`, or {advice}")
        # The copy is owned by root, whereas the original may be owned by the container's user.
        readable = {path: LocalFile(each.content, each.mode | _READABLE) for path, each in files.items()}
        self._mount_files("Secret", mount["target"], readable)

    def _mount_files(self, kind: str, target: str, files: Mapping[str, LocalFile]) -> None:
        """Mount files returned by ``BindSources.read`` from a new ConfigMap or Secret."""
        paths = {path or posixpath.basename(target): each for path, each in files.items()}
        key_of = {path: digest(path) if syntax.data_key(path) else path for path in paths}
        name = object_name(self._name, target)
        if any(each["metadata"]["name"] == name for each in self.files):
            name = object_name(name, digest(target))
        self._new_file_object(kind, name, {key_of[path]: each.content for path, each in paths.items()})
        items = [{"key": key_of[path], "path": path, "mode": each.mode} for path, each in paths.items()]
        self._add(
            target, _files_source(kind, name, items), readOnly=True, subPath=next(iter(paths)) if "" in files else ""
        )

    def _new_file_object(self, kind: str, name: str, contents: Mapping[str, bytes]) -> None:
        texts = {key: each.decode() for key, each in contents.items() if kind == "ConfigMap" and _is_text(each)}
        encoded = {key: base64.b64encode(each).decode() for key, each in contents.items() if key not in texts}
        data = filled(data=texts, binaryData=encoded) if kind == "ConfigMap" else {"data": encoded}
        self.files.append(new_object(kind, name, labels(self._project.name, self._name), **data))

    def _mount_memory(self) -> None:
        for each in self._service.get("tmpfs", ()):
            target, _, written = each.partition(":")
            options = values.pairs(written.split(","))
            if others := [option for option in options if option not in ("", "size", "rw", "exec")]:
                self._notes.ignore("tmpfs", f"{', '.join(others)}: {target} is writable by every user in the container")
            self._add(posixpath.join("/", target), self._tmpfs(options.get("size")))
        if self._service.get("shm_size") and "/dev/shm" not in self._mounts:
            self._add("/dev/shm", _in_memory(self._service["shm_size"]))

    def _tmpfs(self, size: str | None) -> Object:
        try:
            return _in_memory(values.size_bytes(size or 0))
        except ValueError as error:
            self._notes.refuse("tmpfs", str(error))
            return _in_memory(None)

    def _mount_secret_or_config(self, section: str, granted: Object, target: str) -> None:
        name, mode = granted["source"], granted.get("mode", _READABLE)
        definition = (self._project.secrets if section == "secrets" else self._project.configs)[name]
        kind = "Secret" if section == "secrets" else "ConfigMap"
        if {granted.get("uid", "0"), granted.get("gid", "0")} != {"0"}:
            self._notes.ignore(section, f"uid and gid: {target} is owned by root and readable by every user")
            mode |= _READABLE
        if definition.get("external"):
            key = definition.get("name") or name
            source = _files_source(kind, external_name(name, definition), [{"key": key, "path": key, "mode": mode}])
            self._add(target, source, readOnly=True, subPath=key)
            return
        try:
            contents = dict(self._contents(definition))
        except ValueError as error:
            self._notes.refusals.append(f"{section}.{name}: {error}")
            return
        if "file" in definition or "content" not in definition or is_hidden(definition, "content"):
            kind = "Secret"  # only the text of the Compose file itself is for viewers
        self._mount_files(kind, target, {path: LocalFile(content, mode) for path, content in contents.items()})

    def _contents(self, definition: Object) -> Iterator[tuple[str, bytes]]:
        if "file" in definition:
            yield from ((path, each.content) for path, each in self._sources.read(definition["file"]).items())
        elif "content" in definition:
            yield "", definition["content"].encode()
        elif (variable := definition.get("environment")) in definition[VARIABLES]:
            yield "", definition[VARIABLES][variable].encode(errors="surrogateescape")
        else:
            raise ValueError(f"the variable {variable} is not set" if variable else "set `file` or `external: true`")

    def _env_from(self) -> list[Object]:
        """Return the env file variables as a Secret, because env files often contain passwords."""
        variables = self._service[FROM_ENV_FILES]
        for key in variables:
            if problem := syntax.data_key(key):
                self._notes.refuse("env_file", f"{key}: {problem}; set it in `environment`")
        if not variables:
            return []
        name = object_name(self._name, "env-file")
        self.add_secret(name, variables)
        return [{"secretRef": {"name": name}}]

    def add_secret(self, name: str, texts: Mapping[str, str]) -> None:
        if texts:
            self._new_file_object("Secret", name, {k: v.encode(errors="surrogateescape") for k, v in texts.items()})


def _mount_options(options: Mapping[str, str]) -> dict[str, str | None]:
    return dict(values.pairs([each for each in options.get("o", "").split(",") if each]))


def _in_memory(size_bytes: int | None) -> Object:
    return {"emptyDir": filled(medium="Memory", sizeLimit=quantity.format_bytes(size_bytes) if size_bytes else None)}


def _files_source(kind: str, name: str, items: list[Object]) -> Object:
    if kind == "Secret":
        return {"secret": {"secretName": name, "items": items}}
    return {"configMap": {"name": name, "items": items}}


def _is_text(content: bytes) -> bool:
    return not re.search("[\0\ufffd]", content.decode(errors="replace"))
