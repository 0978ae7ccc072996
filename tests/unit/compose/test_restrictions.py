"""A host name does not open a service that another proxy's labels protect."""

import json

import pytest

from orchestr8.compose.frontend import choose_frontend
from orchestr8.compose.pasted import load_pasted
from orchestr8.errors import BadRequest

USES, DEFINES = "traefik.http.routers.web.middlewares", "traefik.http.middlewares"


def frontend_of(**keys):
    other = {"image": "b", "labels": {f"{DEFINES}.Zip.compress": "true", USES: "login@file"}}
    services = {"web": {"image": "a", "expose": [8000], **keys}, "other": other}
    return choose_frontend(load_pasted("shop", json.dumps({"services": services}), ""), "shop.test", "web", None, None)


@pytest.mark.parametrize(
    "labels",
    [
        {USES: "zip, login", f"{DEFINES}.login.basicauth.users": "jo:hash"},
        {USES: "office@docker", f"{DEFINES}.office.ipAllowList.sourceRange": "192.0.2.0/24"},
        {USES: "authelia@file"},
        {USES: "defined-elsewhere"},
        {"caddy": "shop.test", "caddy.basic_auth.jo": "hash"},
    ],
)
def test_restricted_service_gets_no_open_host_name(labels):
    for keys in ({"labels": labels}, {"deploy": {"labels": labels}}):
        with pytest.raises(BadRequest, match=r"services\.web\.labels\..* shop\.test would be open to everyone"):
            frontend_of(**keys)


@pytest.mark.parametrize(
    "labels",
    [
        {},
        {USES: "Zip@docker,https", f"{DEFINES}.https.redirectScheme.scheme": "https"},
        {USES: "authelia@file", "traefik.enable": "false"},
        {"caddy": "shop.test", "caddy.reverse_proxy": "{{upstreams 8000}}"},
    ],
)
def test_other_labels_do_not_matter(labels):
    assert frontend_of(labels=labels).port == 8000
