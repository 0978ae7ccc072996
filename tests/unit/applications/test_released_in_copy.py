"""The objects of a Compose project that is released in a copy of a namespace."""

import base64

import pytest

from orchestr8.api.storage import backup_policy
from orchestr8.applications.clone import confine_released
from orchestr8.compose.convert import convert
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.errors import BadRequest


def release(text):
    objects = convert(load_pasted("shop", text, "URL=https://shop.test"), NO_BIND_SOURCES).objects
    confined = confine_released(objects, "shop", "copy", {"shop.test": "copy.test"}, {"shop": "https://copy.test"})
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in confined}


def test_project_takes_no_port_or_host_name_and_opens_no_traffic():
    objects = release("""
      services:
        web: {image: a, ports: ["8080:80", "81"], env_file: .env, volumes: [/data]}
        job: {image: a, restart: "no", environment: [URL], networks: [shared]}
      networks: {shared: {internal: true, name: shop_default}}""")
    assert {objects[f"Service/web-{each}"]["spec"]["type"] for each in ("published", "node-ports")} == {"ClusterIP"}
    assert "egress" not in objects["NetworkPolicy/job"]["spec"]
    assert base64.b64decode(objects["Secret/web-env-file"]["data"]["URL"]) == b"https://copy.test"
    env = objects["Job/job"]["spec"]["template"]["spec"]["containers"][0]["env"]
    assert base64.b64decode(objects["Secret/job-variables"]["data"]["URL"]) == b"https://copy.test"
    assert {each["name"]: each.get("value") or each["valueFrom"] for each in env} == {
        "URL": {"secretKeyRef": {"name": "job-variables", "key": "URL"}},
        "ORCHESTR8_COPY_HOST": "copy.test",
        "ORCHESTR8_COPY_URL": "https://copy.test",
    }
    assert objects["PersistentVolumeClaim/web-data"]["metadata"]["annotations"][backup_policy.ENABLED] == "false"


@pytest.mark.parametrize("service", ["clone_isolation: {image: a}", "web: {image: a, network_mode: host}"])
def test_service_that_would_open_the_copy_is_refused(service):
    with pytest.raises(BadRequest, match="is not safe in a copy of shop"):
        release(f"services: {{{service}}}")
