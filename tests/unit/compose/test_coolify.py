"""Tests of Coolify's dialect. The templates here are our own."""

from __future__ import annotations

import base64
import re

import jwt
import pytest

from orchestr8.compose.convert import convert
from orchestr8.compose.coolify.generated import new_secrets
from orchestr8.compose.coolify.references import site_hosts, with_hosts
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.compose.workloads import restart_policy
from orchestr8.manifests.manifest_text import ManifestError

HEADER = "# slogan: Notes.\n# port: 3000\n"


def load(fields, head=HEADER, variables=""):
    return load_pasted("notes", f"{head}services: {{web: {{image: web, {fields}}}}}", variables)


def generate(*variables, seed=b"seed"):
    secrets = new_secrets("notes", dict.fromkeys(variables, ""), {}, seed)
    return [base64.b64decode(each["data"]["value"]).decode() for each in secrets]


@pytest.mark.parametrize(
    ("written", "head", "variables", "value"),
    [
        ("$SERVICE_PASSWORD_DB", "", "SERVICE_PASSWORD_DB=mine", "mine"),
        ("${SERVICE_PASSWORD_DB:-default}", "", "", "default"),
        ("$$SERVICE_PASSWORD_DB", "", "", "$SERVICE_PASSWORD_DB"),
        ("$SERVICE_USER_NAME$SERVICE_URL_API", "", "", ""),
        ("$SERVICE_PASSWORD_DB", f"{HEADER}x-coolify: false\n", "", ""),
    ],
)
def test_an_ordinary_file_keeps_its_meaning(written, head, variables, value):
    project = load(f"environment: ['A={written}', SERVICE_URL_API]", head, variables)
    assert project.template is None and project.services["web"]["environment"] == {"A": value}
    with pytest.raises(ManifestError, match="not in the top-level volumes"):
        load(f"environment: ['A={written}'], volumes: ['data:/data']", head, variables)


@pytest.mark.parametrize("head", [HEADER, "", "\ufeff" + HEADER.replace("\n", "\r\n")])
def test_a_password_is_a_reference_that_precedes_its_use(head):
    converted = convert(load("environment: ['A=$$(x):$SERVICE_PASSWORD_DB'], volumes: ['d:/d']", head), NO_BIND_SOURCES)
    source = {"secretKeyRef": {"name": "notes-service-password-db", "key": "value"}}
    assert converted.containers["web"]["env"] == [
        {"name": "SERVICE_PASSWORD_DB", "valueFrom": source},
        {"name": "A", "value": "$$(x):$(SERVICE_PASSWORD_DB)"},
    ]
    assert [each["metadata"]["name"] for each in converted.claims] == ["d"]


def test_defaults_apply_to_every_use():
    project = load("environment: [A=$DB/$SIZE, 'B=${DB:-notes}', 'C=${SIZE:?5}', 'D=${OWN-x}']", variables="OWN=y")
    assert project.services["web"]["environment"] == {"A": "notes/5", "B": "notes", "C": "5", "D": "y"}


def test_sites_get_ports_and_host_names():
    keys = "environment: [SERVICE_URL_MAIL_8025, SERVICE_FQDN_WEB_3000, SERVICE_URL_API]"
    project = load(keys, variables="SERVICE_URL_API=https://API.test/")
    for is_copy, api in ((False, "api.test"), (True, "api.a.test")):
        hosts = [(site.port, host) for site, host in site_hosts(project, "a.test", is_copy=is_copy).items()]
        assert hosts == [(3000, "a.test"), (8025, "mail.a.test"), (80, api)]


def sites_and_environment(services, variables=""):
    project = load_pasted("notes", f"# slogan: Notes.\nservices: {services}", variables)
    hosts = site_hosts(project, "a.test")
    environment = {
        k: v for each in with_hosts(project, hosts).services.values() for k, v in each["environment"].items()
    }
    return [(site.service, site.port, host) for site, host in hosts.items()], environment


def test_some_images_have_sites_that_their_templates_do_not_declare():
    logto = "{id: {image: a/logto, environment: [SERVICE_URL_LOGTO, A=$LOGTO_ENDPOINT, B=$LOGTO_ADMIN_ENDPOINT]}}"
    sites, environment = sites_and_environment(logto)
    assert sites == [("id", 3001, "a.test"), ("id", 3002, "logto-admin.a.test")]
    assert (environment["A"], environment["B"]) == ("https://a.test", "https://logto-admin.a.test")


@pytest.mark.parametrize(
    ("given", "url", "site"),
    [
        ("", "https://minio.a.test", [("s3", 9000, "minio.a.test")]),
        ("MINIO_SERVER_URL=https://files.test/", "https://files.test", [("s3", 9000, "files.test")]),
        ("MINIO_SERVER_URL=http://s3:9000", "http://s3:9000", []),
        ("MINIO_SERVER_URL=", "", []),
    ],
)
def test_a_store_beside_the_application_does_not_take_the_main_site(given, url, site):
    store = "s3: {image: minio/minio, environment: [A=$MINIO_SERVER_URL, B=$MINIO_BROWSER_REDIRECT_URL]}"
    sites, environment = sites_and_environment(f"{{{store}, web: {{image: a, environment: [SERVICE_URL_A]}}}}", given)
    assert sites == [("web", 80, "a.test"), *site, ("s3", 9001, "minio-console.a.test")]
    assert environment["A"] == url


def test_a_site_that_is_only_referred_to_belongs_to_the_service_of_that_name():
    uses = "[SERVICE_URL_A, A=$SERVICE_URL_FILE_STORE/b, B=$SERVICE_FQDN_WEB, "
    uses += "'C=${SERVICE_URL_X:-none}', D=$SERVICE_URL_Y]"
    store = "file-store: {image: a, healthcheck: {test: 'curl localhost:9000'}}"
    sites, environment = sites_and_environment(
        f"{{web: {{image: a, environment: {uses}}}, {store}}}", "SERVICE_URL_Y=https://y.test"
    )
    assert sites == [("web", 80, "a.test"), ("file-store", 9000, "file-store.a.test")]
    assert [environment[each] for each in "ABCD"] == ["https://file-store.a.test/b", "a.test", "none", "https://y.test"]


@pytest.mark.parametrize(
    ("fields", "head", "policy"),
    [
        ("", HEADER, "Always"),
        ("exclude_from_hc: true", HEADER, "Always"),
        ("restart: on-failure", HEADER, "OnFailure"),
        ("restart: 'no'", HEADER, "Never"),
        ("", "", "OnFailure"),
    ],
)
def test_a_service_of_a_template_restarts_by_default(fields, head, policy):
    assert restart_policy(load(fields, head), "web") == policy


@pytest.mark.parametrize(
    ("fields", "variables", "reason"),
    [
        ("environment: [A=$SERVICE_URL_HUB]", "", "variable SERVICE_URL_HUB must be set"),
        ("labels: [a=$SERVICE_PASSWORD_DB]", "", "labels: not supported: SERVICE_PASSWORD_DB"),
        ("environment: [A]", "A=$SERVICE_PASSWORD_DB", "only in the template itself"),
        ("environment: ['A=${KEY:?}']", "", "KEY must be set"),
        ("environment: [SERVICE_URL_A]", 'SERVICE_FQDN_A=a"b', "host name in SERVICE_FQDN_A"),
        ("environment: [SERVICE_URL_A_1=/a, SERVICE_URL_A_2=/b]", "", "cannot share a site"),
        ("environment: [SERVICE_URL_A_70000]", "", "SERVICE_URL_A_70000: '70000' is not a port"),
        ("environment: [SERVICE_URL_A, SERVICE_URL_a]", "", "SERVICE_URL_A and SERVICE_URL_a differ only"),
        ("command: $SERVICE_USER_A $SERVICE_USER_A_", "", "SERVICE_USER_A and SERVICE_USER_A_ differ only"),
        ("environment: [A: b]", "", "services.web.environment: expected a string"),
        ("volumes: ['a:']", "", "services.web.volumes: 'a:'"),
        ("volumes: [{content: []}]", "", "services.web.volumes: expected a string"),
        ("environment: 5, volumes: [{content: x}], configs: 3", "", "environment"),
    ],
)
def test_refusals_name_the_reason(fields, variables, reason):
    with pytest.raises(ManifestError, match=reason):
        convert(load(fields, variables=variables), NO_BIND_SOURCES)


@pytest.mark.parametrize(
    ("kind", "pattern"),
    [
        ("PASSWORD", r"\w{32}"),
        ("PASSWORD_64", r"\w{64}"),
        ("USER", "[a-z]{16}"),
        ("BASE64_128", r"\w{128}"),
        ("REALBASE64", r"[\w+/]{43}="),
        ("HEX_64", "[0-9a-f]{64}"),
    ],
)
def test_values_have_their_form_and_differ(kind, pattern):
    values = {*generate(f"SERVICE_{kind}_A", f"SERVICE_{kind}_B"), *generate(f"SERVICE_{kind}_A", seed=b"other")}
    assert len(values) == 3 and all(re.fullmatch(pattern, each) for each in values)


def test_a_supabase_token_is_signed_with_the_generated_key():
    key, token = generate(*load("environment: [A=$SERVICE_SUPABASEANON_KEY]").template.secrets)
    assert jwt.decode(token, key, ["HS256"])["role"] == "anon"


def test_text_that_resembles_a_marker_stays_text():
    converted = convert(load("environment: [A=@@SERVICE_NAME@@, B=$SERVICE_USER_Aä]"), NO_BIND_SOURCES)
    assert [each.get("value") for each in converted.containers["web"]["env"]] == [
        None,
        "@@SERVICE_NAME@@",
        "$(SERVICE_USER_A)ä",
    ]


@pytest.mark.parametrize(("written", "content"), [("0", "0"), ("false", "false"), ("null", "")])
def test_an_inline_file_keeps_its_content(written, content):
    project = load(f"volumes: [{{type: bind, source: ./a, target: /a, content: {written}}}]")
    assert [each["content"] for each in project.configs.values()] == [content]
