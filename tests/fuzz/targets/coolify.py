"""Load and convert a Coolify template. Its sites must be valid, and each Secret that it uses must be generated."""

from __future__ import annotations

import json

from orchestr8 import limits
from orchestr8.api.validation import syntax
from orchestr8.compose.convert import convert
from orchestr8.compose.coolify.generated import new_secrets
from orchestr8.compose.coolify.references import site_hosts, with_hosts
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.manifests.manifest_text import ManifestError
from tests.fuzz.target import Target

_START = "# slogan: Notes.\nservices:\n web:\n  image: web\n  "
_SEEDS = (
    b"environment: [SERVICE_URL_A_3000, SERVICE_FQDN_B=/b, SERVICE_URL_C, A=$SERVICE_URL_B]",
    b"environment: [SERVICE_URL_A]\n# port: 8080",
    b"environment: [A=$SERVICE_PASSWORD_A, B=$SERVICE_PASSWORD_B:$SERVICE_HEX_64_A$SERVICE_SUPABASEANON_KEY]",
    b"environment:\n  - A=${B:-${C:?c}}\n  - D=$SERVICE_NAME_WEB @SERVICE_A@",
    b"healthcheck: {test: [CMD, a, $SERVICE_USER_A, 'localhost:81']}\n  environment: [SERVICE_URL_A]",
    b"volumes: ['data:/a', './b:/b:ro', {type: bind, source: ./c, target: /c, is_directory: true}]",
    b"volumes: [{type: bind, source: ./a, target: /a, content: $SERVICE_USER_A}]",
    b"command: a $UNSET",
    b"command: a $SERVICE_BASE64_A\n  exclude_from_hc: true\nx-coolify: true",
)


def run(data: bytes) -> None:
    text = _START + data.decode(errors="replace")
    try:
        project = load_pasted("notes", text, "")
        hosts = site_hosts(project, "a.test")
        converted = convert(with_hosts(project, hosts), NO_BIND_SOURCES)
    except ManifestError:
        return
    assert len(set(hosts.values())) == len(hosts)
    assert not any(syntax.port(site.port) or syntax.subdomain(host) for site, host in hosts.items())
    given = project.template.secrets if project.template else {}
    secrets = {each["metadata"]["name"] for each in new_secrets("notes", given, {}, b"seed")}
    assert len(secrets) == len(given)
    secrets |= {each["metadata"]["name"] for each in converted.objects if each["kind"] == "Secret"}
    for variable in (each for container in converted.containers.values() for each in container.get("env", ())):
        if reference := variable.get("valueFrom", {}).get("secretKeyRef"):
            assert reference["name"] in secrets
    assert "@" in text or "@@" not in json.dumps(converted.objects)


# A master converts a project only in a child process with a CPU limit.
TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=3.0,
    words=(b"$SERVICE_PASSWORD_A", b"SERVICE_URL_A", b"@@", b"$$", b"${A:-", b"null", b"[]", b"{}", "ä".encode()),
)
