"""Generate the passwords, users and keys of a template. Pure.

Each value has an immutable Secret without the project's label, so no release, rollback or deletion changes it.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
import string
from collections.abc import Iterator, Mapping

from orchestr8.applications.names import object_name
from orchestr8.compose.objects import Object, label_value, new_object

GENERATED = re.compile(
    r"SERVICE_(PASSWORD(?:WITHSYMBOLS)?|(?:LOWERCASE)?USER|(?:REAL)?BASE64|HEX|SUPABASEANON|SUPABASESERVICE)"
    r"(?:_(32|64|128))?_\w+"
)
GENERATED_FOR = "compose.orchestr8.io/generated-for"
VALUE_KEY = "value"
SIGNING_KEY = "SERVICE_PASSWORD_JWT"
USED_VALUES = "compose.orchestr8.io/generated-values"  # on a claim: the variables on which its data may depend
_SUPABASE_ROLES = {"SUPABASEANON": "anon", "SUPABASESERVICE": "service_role"}
_YEAR_2100 = 4_102_444_800


def secret_name(project: str, variable: str) -> str:
    return object_name(project, variable)


def new_secrets(project: str, given: Mapping[str, str], stored: Mapping[str, str], seed: bytes) -> Iterator[Object]:
    """Yield a Secret for each variable that is not stored yet, with its given value or else a new one."""
    known = dict(stored)
    for variable in sorted(given.keys() - stored.keys()):  # the signing key comes before the tokens
        known[variable] = given[variable] or _generate(variable, seed, known)
        data = {VALUE_KEY: base64.b64encode(known[variable].encode()).decode()}
        labels = {} if given[variable] else {GENERATED_FOR: label_value(project)}
        yield new_object("Secret", secret_name(project, variable), labels, immutable=True, data=data)


def _generate(variable: str, seed: bytes, known: Mapping[str, str]) -> str:
    match = GENERATED.fullmatch(variable)
    assert match is not None
    kind, length = match[1], int(match[2] or 32)
    random = hashlib.shake_256(seed + variable.encode()).digest(length)
    if kind in _SUPABASE_ROLES:
        claims = {"iss": "supabase", "role": _SUPABASE_ROLES[kind], "exp": _YEAR_2100}
        token = ".".join(_base64url(json.dumps(each).encode()) for each in ({"alg": "HS256", "typ": "JWT"}, claims))
        return f"{token}.{_base64url(hmac.digest(known[SIGNING_KEY].encode(), token.encode(), 'sha256'))}"
    if kind in ("REALBASE64", "HEX"):
        return random.hex()[:length] if kind == "HEX" else base64.b64encode(random).decode()
    if kind.endswith("USER"):  # valid as an unquoted SQL identifier
        return "".join(string.ascii_lowercase[each % 26] for each in random[:16])
    text = "".join((string.ascii_letters + string.digits)[each % 62] for each in random)
    return f"{text[:-2]}-." if kind == "PASSWORDWITHSYMBOLS" else text  # symbols that are safe in a URL and a shell


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
