"""Rewrites RUN with its mounts and here-documents. Pure. Source: BuildKit's dockerfile2llb/convert_runmount.go."""

from __future__ import annotations

import csv
import posixpath
import re
import shlex

from orchestr8.api.images.builds import DEFAULT_SHELL
from orchestr8.api.images.dockerfile.context_files import has_wildcard, normalize_source
from orchestr8.api.images.dockerfile.plan import GENERATED, PlanStage, json_array, option_value, short_digest
from orchestr8.api.images.dockerfile.stage import StageWriter
from orchestr8.api.images.dockerfile.syntax import HEREDOC, UnsupportedSyntax, json_list, parse_bool, suggest

# After a step, Podman 4 deletes each mount's target even if the image had it, and Podman 5.4 leaves its new parents.
# They are therefore given a target below this prefix, which the runtime wrapper removes (workspace.py).
MOUNT_PREFIX = "/dev/.mount"
_CLEAN_MOUNTS_SINCE = (5, 6)
_PLATFORM_ARG = re.compile(r"(?:BUILD|TARGET)(?:PLATFORM|OS|ARCH|VARIANT)")  # Podman ignores their defaults
_ALIASES = {"src": "source", "dst": "target", "destination": "target", "readonly": "ro", "readwrite": "rw"}
_MOUNT_KEYS = (
    "type",
    "from",
    "source",
    "target",
    "ro",
    "rw",
    "id",
    "sharing",
    "required",
    "size",
    "mode",
    "uid",
    "gid",
)
_MOUNT_TYPES = ("bind", "cache", "tmpfs", "secret", "ssh")


def rewrite_run(writer: StageWriter) -> None:
    """Raises ValueError and UnsupportedSyntax."""
    _RunRewrite(writer).write()


class _RunRewrite:
    def __init__(self, writer: StageWriter) -> None:
        self._writer, self._plan, self._instruction = writer, writer.plan, writer.instruction
        self._mounts: list[str] = []
        self._exports: list[str] = []  # shell commands that set the variables that Podman cannot set

    def write(self) -> None:
        writer, instruction = self._writer, self._instruction
        self._declare_args()
        for text in instruction.option_values("mount"):
            self._add_mount(self._parse_mount(text))
        for name, value in instruction.options:
            if name != "mount" and value not in ("default", "host", "sandbox"):
                raise UnsupportedSyntax(f"a build with Podman does not support RUN --{name}={value}: remove the option")
        if writer.state.volumes:
            writer.note_rewrite("RUN after VOLUME")
        command = self._command()
        if self._exports:
            command = [*DEFAULT_SHELL, "; ".join([*self._exports, 'exec "$@"']), "sh", *command]
        writer.write(" ".join(["RUN", *self._mounts, json_array(*command)]))
        writer.is_workdir_pending = False

    def _declare_args(self) -> None:
        writer, words = self._writer, []
        for name, value in writer.state.variables.items():
            if writer.state.env.get(name, writer.declared_args.get(name)) == value:
                continue
            is_platform = bool(_PLATFORM_ARG.fullmatch(name))
            if name in writer.state.env or (is_platform and self._plan.args.setdefault(name, value) != value):
                writer.note_rewrite(f"the value of ARG {name}")
                self._export(name, shlex.quote(value))
            else:
                words.append(name if is_platform else f"{name}={self._plan.quote(value)}")
                writer.declared_args[name] = value
        if words:
            writer.write(f"ARG {' '.join(words)}")

    def _export(self, name: str, word: str) -> None:
        if not (name.isascii() and name.isidentifier()):
            raise UnsupportedSyntax(f"Podman cannot set the variable {name} here: use only letters, digits and _")
        self._exports.append(f"export {name}={word}")

    def _command(self) -> list[str]:
        script, heredocs = self._instruction.rest, self._instruction.heredocs
        if command := json_list(script):
            return command
        if heredocs:
            self._writer.note_rewrite("a here-document")
        if not heredocs or not HEREDOC.fullmatch(script):
            script += "".join(f"\n{each.content}{each.name}" for each in heredocs)
        elif (script := heredocs[0].text).startswith("#!"):
            directory = self._plan.add_file(heredocs[0].name, script, 0o755)
            self._mounts.append(f"--mount=type=bind,from={GENERATED},source={directory},target=/dev/pipes")
            script = f"/dev/pipes/{heredocs[0].name}"
        return [*self._writer.state.shell, script]

    def _parse_mount(self, text: str) -> dict[str, str]:
        mount = {"type": "bind"}
        for field in next(csv.reader([text]), []):
            written, equals, value = field.partition("=")
            key = _ALIASES.get(written.lower(), written.lower())
            if key not in (*_MOUNT_KEYS, "env"):
                raise UnsupportedSyntax(f"--mount has no key {written!r}{suggest(key, _MOUNT_KEYS)}: correct it")
            mount[key] = value if key == "from" else self._writer.expand(value) if equals else "true"
        if (kind := mount["type"].lower()) not in _MOUNT_TYPES:
            raise UnsupportedSyntax(f"--mount has no type {kind!r}{suggest(kind, _MOUNT_TYPES)}: correct it")
        if "ro" in mount:
            mount["rw"] = str(not parse_bool("ro", mount["ro"]))
        return mount | {"type": kind}

    def _add_mount(self, mount: dict[str, str]) -> None:
        kind, target = mount["type"], self._writer.absolute(mount.get("target", ""))
        is_required = parse_bool("required", mount.get("required", "false"))
        is_writable = parse_bool("rw", mount.get("rw", str(kind != "bind")))
        ownership: dict[str, str] = {key: mount[key] for key in ("mode", "uid", "gid") if key in mount}
        for key in (key for key, value in ownership.items() if not value.isdecimal()):
            raise ValueError(f"the {key} of a mount must be a number")
        if kind == "ssh":
            if is_required:
                raise UnsupportedSyntax("SSH forwarding is not supported: pass a key as a build secret")
        elif kind == "secret":
            self._add_secret(mount, ownership, is_required)
        elif target == "/":
            raise ValueError("a mount needs a target other than /")
        elif kind == "tmpfs":
            self._write_mount("tmpfs", target, {"tmpfs-size": mount["size"]} if "size" in mount else {})
        elif kind == "cache" and "from" not in mount:
            # Podman uses the ID as a path. A node runs one build at a time, so `sharing` has no effect.
            name = short_digest(mount.get("id") or target, ownership)
            self._write_mount("cache", target, {"id": name, **ownership}, "" if is_writable else ",ro")
        else:
            self._add_bind(mount, target, is_writable)
        if not mount.get("target", "/").startswith("/") or mount.keys() & {"env", "size"}:
            self._writer.note_rewrite("this form of RUN --mount")

    def _write_mount(self, kind: str, target: str, fields: dict[str, str], suffix: str = "") -> None:
        if self._plan.podman < _CLEAN_MOUNTS_SINCE and not target.startswith("/dev/"):
            self._plan.needs_runtime_wrapper = True
            target = MOUNT_PREFIX + target
        pairs = (f"{key}={option_value(value)}" for key, value in {"target": target, **fields}.items())
        self._mounts.append(f"--mount=type={kind},{','.join(pairs)}{suffix}")

    def _add_secret(self, mount: dict[str, str], ownership: dict[str, str], is_required: bool) -> None:
        if not (name := mount.get("source") or mount.get("id") or posixpath.basename(mount.get("target", ""))):
            raise ValueError("a secret mount needs an id")
        if name not in self._writer.secrets:
            if is_required:
                way_out = f"add --build-secret id={name},src=FILE, or `build.secrets` in a Compose file"
                raise ValueError(f"the build secret {name} is required: {way_out}")
            return
        if variable := mount.get("env"):
            self._write_mount("secret", path := f"/dev/.secret-{len(self._mounts)}", {"id": name, "mode": "444"})
            self._export(variable, f'"$(cat {path}; echo .)"')  # the dot protects trailing newlines
            self._export(variable, f'"${{{variable}%.}}"')
        if mount.get("target") or not variable:
            target = self._writer.absolute(mount.get("target") or f"/run/secrets/{name}")
            self._write_mount("secret", target, {"id": name, **ownership})

    def _add_bind(self, mount: dict[str, str], target: str, is_writable: bool) -> None:
        writer, plan, context = self._writer, self._plan, self._plan.context
        path = normalize_source(mount.get("source", ""))
        source: str | PlanStage = writer.find_source(mount["from"]) if mount.get("from") else ""
        if not source and context:
            if not has_wildcard(path):
                context.find(path)
            path = context.resolve(path) or path
        if is_writable or (source and path):
            # Podman 4 would write to the source itself, and resolve a link in its path outside the source.
            helper = writer.add_helper_stage()
            origin = f"--from={plan.refer(helper, source)} " if source else ""
            writer.write(f"COPY {origin}{plan.quote_paths(path or '.', '/source')}", helper)
            helper.paths += [] if source else [path]
            source, path = helper, "source"
        fields = {"source": f"/{path}"}
        # Podman ignores the value of `consistency`, but a new value stops it from reusing the cached step.
        if isinstance(source, PlanStage):
            fields |= {"from": plan.refer(writer.output, source), "consistency": plan.digest_stage(source)}
        elif source:
            fields["from"] = source
        elif context:
            fields["consistency"] = context.digest(path)[:24]
            writer.output.paths.append(path)
        self._write_mount("bind", target, fields, ",rw" if is_writable else "")
