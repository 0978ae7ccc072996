"""Parse the scalar values and the short syntax of Compose files. Pure.

Each function takes a YAML value and returns the long form, or raises a ValueError that shows the expected format.
Numbers and booleans may be strings, because interpolation produces only strings.
"""

from __future__ import annotations

import ipaddress
import math
import posixpath
import re
from collections.abc import Callable
from typing import Any

from orchestr8.api.machinery import durations

Fields = dict[str, Any]
_FLAGS = dict.fromkeys(("true", "yes", "y", "on"), True) | dict.fromkeys(("false", "no", "n", "off"), False)
_SIZE = re.compile(r"(\d{1,18}(?:\.\d*)?) ?(?:([kmgtp])i?)?b?", re.IGNORECASE)
_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")
_PORT = re.compile(r"(?:(?:(.*):)?([^:]*):)?([^:/]+)(?:/(\w*))?")
_LAST_PORT = 65_535
_WINDOWS_PATH = re.compile(r"[a-zA-Z]:[\\/].*:[\\/]|[a-zA-Z]:\\|\\\\")
_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_WORD_PART = re.compile(
    r"""(?P<space>\s+)|(?P<escaped>\\.)|'(?P<single>[^']*)'|"(?P<double>(?:\\.|[^"\\])*)"|(?P<end>[;&|<>])"""
    r"""|(?P<plain>`[^`]*`|\$\([^)]*\)|[^'"\\])""",
    re.DOTALL,
)


class Interpolated(str):
    """Text that a variable has contributed to. The functions here keep this type, until files.py records its key."""

    __slots__ = ()


def text(value: Any) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, dict):
        raise ValueError("expected a string, not a map: quote the value if it contains a colon followed by a space")
    if not isinstance(value, int | float):
        raise ValueError("expected a string" + (", not a list" if isinstance(value, list) else ""))
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def optional_text(value: Any) -> str | None:
    return None if value is None else text(value)


def flag(value: Any) -> bool:
    if (word := text(value).lower()) not in _FLAGS:
        raise ValueError(f"{value!r} is neither true nor false")
    return _FLAGS[word]


def count(value: Any) -> int:
    if not re.fullmatch(r"[0-9]{1,9}", text(value)):
        raise ValueError(f"{value!r} is not a non-negative integer")
    return int(value)


def number(value: Any) -> float:
    if not re.fullmatch(r"[0-9]{1,9}\.?[0-9]*|\.[0-9]+", text(value)):
        raise ValueError(f"{value!r} is not a number such as 2 or 0.5")
    return float(value)


def size_bytes(value: Any) -> int:
    match = _SIZE.fullmatch(text(value))
    if match is None:
        raise ValueError(f"{value!r} is not a size such as 512m or 2g")
    return int(float(match[1]) * 1024 ** " kmgtp".index((match[2] or " ").lower()))


def seconds(value: Any) -> int:
    """Return a duration in whole seconds, rounded up: Kubernetes has no smaller unit."""
    return math.ceil(durations.parse_seconds(text(value)))


def file_mode(value: Any) -> int:
    mode = int(value, 8) if isinstance(value, str) and re.fullmatch(r"(0o)?[0-7]+", value) else value
    if not isinstance(mode, int) or not 0 <= mode <= 0o777:
        raise ValueError(f"{value!r} is not a file mode such as 0440")
    return mode


def one_of(*words: str) -> Callable[[Any], str]:
    def chosen(value: Any) -> str:
        if text(value) not in words:
            raise ValueError(f"{value!r} must be one of {', '.join(words)}")
        return text(value)

    return chosen


def restart(value: Any) -> str:
    word = "no" if value is False else text(value)
    if not re.fullmatch(r"|no|always|unless-stopped|on-failure(:[0-9]{1,9})?", word):
        raise ValueError(f"{value!r} must be one of no, always, unless-stopped, on-failure, on-failure:COUNT")
    return word


def container_path(value: Any) -> str:
    if not text(value):
        raise ValueError("the path in the container is missing")
    return posixpath.normpath("/" + text(value).lstrip("/"))


def command(value: Any) -> str | list[str] | None:
    """Return a command as a list, or as a string after checking that ``words`` can split it."""
    if isinstance(value, list):
        return [text(word) for word in value]
    if value is not None:
        words(text(value))
    return optional_text(value)


def words(line: str) -> tuple[list[str], str]:
    """Split a command as Docker does. Return the words, and the remainder from the first shell operator on."""
    found: list[str] = []
    position, in_word = 0, False
    while position < len(line):
        part = _WORD_PART.match(line, position)
        if part is None:
            raise ValueError("a quotation mark is not closed, or a \\ ends the line")
        if part["end"]:
            if part["end"] == ">" and in_word and found[-1].isdigit():
                position -= len(found.pop())
            return found, line[position:]
        if not part["space"]:
            piece = part[part.lastgroup or 0]
            if part["double"] or part["escaped"]:
                piece = re.sub(r"(?s)\\(.)", lambda match: {"n": "\n", "t": "\t"}.get(match[1], match[1]), piece)
            found.append(found.pop() + piece if in_word else piece)
        position, in_word = part.end(), not part["space"]
    return found, ""


def health_test(value: Any) -> list[str]:
    test = [text(word) for word in value] if isinstance(value, list) else ["CMD-SHELL", text(value)]
    if test and test[0] != "NONE" and (test[0] not in ("CMD", "CMD-SHELL") or len(test) == 1):
        raise ValueError('expected ["CMD", PROGRAM, ...], ["CMD-SHELL", LINE] or ["NONE"]')
    return test


def pairs(value: Any) -> Any:
    """Convert a list of ``NAME=VALUE`` to a map. A name without a value maps to None."""
    if not isinstance(value, list):
        return value
    parts = ((type(item), *item.partition("=")) for item in map(text, value))
    return {name: kind(rest) if equals else None for kind, name, equals, rest in parts}


def names(value: Any) -> Any:
    """Convert a list of names to a map with empty values."""
    return {text(name): {} for name in value} if isinstance(value, list) else value


def dependencies(value: Any) -> Any:
    if not isinstance(value, list):
        return value
    return {text(name): {"condition": "service_started", "required": True} for name in value}


def extra_hosts(value: Any) -> list[str]:
    """Return each host as ``NAME=ADDRESS``."""
    if isinstance(value, dict):
        lists = {name: each if isinstance(each, list) else [each] for name, each in value.items()}
        value = [f"{name}={text(address)}" for name, addresses in lists.items() for address in addresses]
    if not isinstance(value, list):
        raise ValueError("expected a list of NAME=ADDRESS")
    hosts = []
    for item in map(text, value):
        name, _, address = item.partition("=" if "=" in item else ":")
        if not name or not address:
            raise ValueError(f"{item!r}: expected NAME=ADDRESS")
        hosts += [f"{name}={each.strip('[]')}" for each in address.split(",")]
    return hosts


def port_range(value: Any) -> range:
    match = _RANGE.fullmatch(text(value))
    if match is None or not int(match[1]) <= int(match[2] or match[1]) <= _LAST_PORT:
        raise ValueError(f"{value!r} is not a port or port range from 1 to {_LAST_PORT}")
    return range(int(match[1]), int(match[2] or match[1]) + 1)


def target_port(value: Any) -> int:
    if not 0 < count(value) <= _LAST_PORT:
        raise ValueError(f"{value!r} is not a port from 1 to {_LAST_PORT}")
    return int(value)


def published_port(value: Any) -> str:
    if value != "":
        port_range(value)
    return text(value)


def address(value: Any) -> str:
    return str(ipaddress.ip_address(text(value).strip("[]")))


def protocol(value: Any) -> str:
    return one_of("tcp", "udp", "sctp")(text(value).lower())


def ports(value: Any) -> list[Fields]:
    """Parse ``[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]``. Both ports may be ranges."""
    if isinstance(value, dict):
        return [value | {"mode": value.get("mode") or "ingress", "protocol": value.get("protocol") or "tcp"}]
    match = _PORT.fullmatch(text(value))
    if match is None:
        raise ValueError(f"{value!r}: expected [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]")
    host_ip, published, targets = match[1], match[2], port_range(match[3])
    common = {"mode": "ingress", "protocol": match[4] or "tcp", "host_ip": host_ip or None}
    if not published or len(targets) == 1:
        return [{**common, "target": target, "published": published or None} for target in targets]
    if len(port_range(published)) != len(targets):
        raise ValueError(f"{value!r}: both ranges must have the same length")
    return [{**common, "target": target, "published": port_range(published)[n]} for n, target in enumerate(targets)]


def mounts(value: Any) -> list[Fields]:
    """Parse ``[SOURCE:]TARGET[:OPTIONS]``."""
    if isinstance(value, dict):
        return [value]
    if _WINDOWS_PATH.match(text(value)):
        raise ValueError(f"{value!r} is a Windows path: use a path relative to the project, such as ./data")
    parts = text(value).split(":")
    if len(parts) > 3 or not all(parts):
        raise ValueError(f"{value!r}: expected [SOURCE:]TARGET[:OPTIONS]; check for an empty variable")
    if len(parts) == 1:
        return [{"type": "volume", "target": parts[0]}]
    kind = "bind" if parts[0].startswith((".", "/", "~")) else "volume"
    mount: Fields = {"type": kind, "source": parts[0], "target": parts[1]}
    for option in parts[2].split(",") if len(parts) == 3 else ():
        if option in ("ro", "rw"):
            mount["read_only"] = option == "ro"
        elif option == "nocopy":
            mount["volume"] = {"nocopy": True}
        elif option in ("z", "Z", *_PROPAGATIONS):
            mount.setdefault("bind", {})["propagation" if option in _PROPAGATIONS else "selinux"] = option
        else:
            mount["consistency"] = option
    return [mount]


def devices(value: Any) -> list[Fields]:
    """Parse ``SOURCE[:TARGET][:PERMISSIONS]``."""
    if isinstance(value, dict):
        return [{"target": value.get("source"), "permissions": "rwm", **value}]
    source, *rest = text(value).split(":")
    permissions = rest.pop() if len(rest) == 2 or (rest and not rest[-1].startswith("/")) else "rwm"
    if len(rest) > 1 or not source:
        raise ValueError(f"{value!r}: expected SOURCE[:TARGET][:PERMISSIONS]; check for an empty variable")
    return [{"source": source, "target": rest[0] if rest else source, "permissions": permissions}]


def device_permissions(value: Any) -> str:
    if not re.fullmatch("[rwm]{1,3}", text(value)):
        raise ValueError(f"{value!r}: expected a combination of r, w and m")
    return str(value)


def granted(value: Any) -> list[Fields]:
    """Expand a service's reference to a secret or config, which may be just a name."""
    return [value if isinstance(value, dict) else {"source": value}]


def env_files(value: Any) -> list[Fields]:
    return [value if isinstance(value, dict) else {"path": value}]


def includes(value: Any) -> list[Fields]:
    return [value if isinstance(value, dict) else {"path": [value]}]


def extends(value: Any) -> Any:
    return {"service": value} if isinstance(value, str) else value


def gpus(value: Any) -> Any:
    return [{"count": "all"}] if value == "all" else value


def definition(value: Any) -> Any:
    """Convert the legacy ``external: {name: NAME}`` of a volume, network, secret or config to the current form."""
    if isinstance(value, dict) and isinstance(value.get("external"), dict):
        return {**value["external"], **value, "external": True}
    return value
