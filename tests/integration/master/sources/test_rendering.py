"""Tests of repositories as people write them, with the real Kustomize, Helm and SOPS."""

import json

import pytest
import yaml

from orchestr8.api.core.configuration import Secret
from orchestr8.master.apiserver.discovery import version_info
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.util import limited_programs
from tests.support.apiserver.object_paths import collection_of, role_binding
from tests.support.apiserver.samples import config_map
from tests.support.cli.kubectl_comparison import both
from tests.support.sources import SOURCES, Leader, chart, decrypted, encrypted, new_age_key

pytestmark = pytest.mark.usefixtures("programs")
SECRETS = "/api/v1/namespaces/default/secrets"
DECRYPTING = {"decryptionSecret": "age"}
MONITOR = {"apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor", "metadata": {"name": "m"}, "spec": {}}
SECRET = b"""apiVersion: v1
kind: Secret
metadata: {name: keys}
stringData:
  # rotated monthly
  password: hunter2
  empty: ""
"""
LABELLED = b"""apiVersion: v1
kind: ConfigMap
metadata: {name: labelled, labels: {a: "-{{ .Values.word }}"}}
"""
MERGING = b"""base: &base {colour: teal, pin: "007", port: 80}
own: {pin: mine, <<: *base}
<<: [{<<: *base}, {list: [true, 2.5]}]
"""
MERGING_SECRET = b"""apiVersion: v1
kind: Secret
metadata: {name: merged, labels: &shared {user: ann}}
stringData: {<<: *shared, password: hunter2}
"""
INI = b'''; first
top=1
# about
# the section
[db.main]
; about the user
user = ann
password: `p;a#ss`
empty=
spaces = " a "
lines = """a
[b]"""
"x=y" = 2 ; inline
[empty]
'''


async def shown_error(leader, **how):
    listed = (await leader.api.request("GET", SOURCES, **how))["items"]
    return next(each["status"]["error"] for each in listed if each["name"] == "shop")


def secret_data(leader, name):
    return leader.api.store.view().get(Secret, "default", name).data


async def store_key(leader, key_file):
    await leader.api.call("DELETE", f"{SECRETS}/age")
    await leader.api.request("POST", SECRETS, {"metadata": {"name": "age"}, "stringData": {"age.agekey": key_file}})


@pytest.mark.program("Kustomize", "ran its main job", "renders an overlay with generators and a chart for a git source")
async def test_kustomization_is_rendered_with_its_base_generators_and_local_chart(leader):
    overlay = {
        "resources": ["../base", "../a.yaml"],
        "namePrefix": "prod-",
        "configMapGenerator": [{"name": "made", "literals": ["k=1"]}],
        "helmGlobals": {"chartHome": "../charts"},
        "helmCharts": [{"name": "shop", "releaseName": "r", "valuesInline": {"colour": "red"}}],
    }
    files = {"base/Kustomization": {"resources": ["map.yaml"]}, "base/map.yaml": config_map("one", colour="green")}
    leader.repository.commit({**files, "prod/kustomization.yaml": overlay, **chart("charts/shop")})
    status = await leader.add(path="prod")
    assert (status.error, status.tools) == ("", ("Kustomize",))
    (before,) = set(leader.maps()) - {"prod-a", "prod-one", "prod-r"}
    assert leader.maps()["prod-r"]["colour"] == "red"
    overlay["configMapGenerator"][0]["literals"] = ["k=2"]
    await leader.sync({"prod/kustomization.yaml": overlay})
    assert before not in leader.maps() and len(leader.maps()) == 4
    status = await leader.sync({"base/map.yaml": None})
    assert "Kustomize cannot render prod: " in status.error and "base/map.yaml" in status.error
    assert len(leader.maps()) == 4 and (await leader.sync()).error == status.error


async def test_directory_may_mix_manifests_kustomizations_charts_and_other_files(leader):
    others = {
        "renovate.json": b'{"labels": ["update"]}',
        "tsconfig.json": b'{\n// a comment\n"a": [1,,]}',
        "playbook.yml": b"- hosts: all\n",
        "compose.yaml": b"services: {web: {image: nginx}}\n",
        "kind.yaml": b"kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n",
        "part/kustomization.yaml": b"apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\n",
    }
    app = {"app/kustomization.yml": {"resources": ["map.yaml"]}, "app/map.yaml": config_map("one")}
    leader.repository.commit({**others, **app, "app/unused.yaml": config_map("unused"), **chart("charts/Web")})
    status = await leader.add()
    assert not status.error and set(leader.maps()) == {"a", "b", "one", "web"}
    assert {each.where for each in status.skipped} == set(others)
    assert not (await leader.sync({"b.yaml": None})).error and "b" not in leader.maps()


@pytest.mark.parametrize(
    "damaged", [b"\x00GITCRYPT\x00\xff\xfe", b"apiVersion: v1\nkind: ConfigMap\nmetdata: {name: b}", b"apiVer"]
)
async def test_damaged_manifest_does_not_get_its_object_pruned(leader, damaged):
    await leader.add()
    for _ in range(2):
        assert "b.yaml" in (await leader.sync({"b.yaml": damaged})).error and "b" in leader.maps()


async def test_unknown_kind_blocks_neither_applying_nor_pruning(leader):
    leader.repository.commit({"monitor.yaml": MONITOR})
    status = await leader.add()
    assert "monitor.yaml:1: this cluster does not store ServiceMonitor" in status.error
    assert set(leader.maps()) == {"a", "b"} and "CustomResourceDefinition" in status.remedy
    status = await leader.sync({"a.yaml": config_map("a") | {"kind": "Configmap"}, "b.yaml": None})
    assert set(leader.maps()) == {"a"} and status.commit == leader.repository.git("rev-parse", "HEAD")


async def test_chart_gets_its_values_and_the_clusters_capabilities_and_runs_no_delete_hook(
    repository, tmp_path, nursery
):
    hooks = {
        f"shop/templates/{hook}.yaml": config_map(hook)
        | {"metadata": {"name": hook, "annotations": {"helm.sh/hook": hook}}}
        for hook in ("pre-install", "pre-delete", "test")
    }
    repository.commit({**chart("shop"), **hooks, "env/a.yaml": {"colour": "red"}, "env/b.yaml": {"colour": "blue"}})
    repository.git("tag", "v1.0")
    async with both(tmp_path) as two:
        leader = await Leader(two.ours, repository, nursery).start()
        add = ("source", "add", repository.url, "--replace", "--name", "mine", "--tag", "v1.*")
        added = await two.cli(*add, "--path", "shop", "--values", "env/a.yaml", "--values", "./env/b.yaml")
        assert (
            added.exit_code == 0 and "skipped shop/Chart.yaml (ConfigMap pre-delete): a pre-delete hook" in added.stderr
        )
        facts = {
            "colour": "blue",
            "namespace": "default",
            "kubernetes": version_info()["gitVersion"].partition("+")[0],
            "jobs": "true",
        }
        assert leader.maps() == {"mine": facts, "pre-install": {}}
        listed = (await two.cli("source", "list")).stdout
        assert " v1.0 shop" in listed and "mine: skipped shop/Chart.yaml" in listed
        assert "env/c.yaml does not exist" in (await two.cli(*add, "--path", "shop", "--values", "env/c.yaml")).stderr
        assert "--values needs a chart" in (await two.cli(*add, "--values", "env/a.yaml")).stderr


async def test_password_that_a_chart_generates_never_changes(leader):
    template = b"""apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {password: {{ randAlphaNum 20 | quote }}, user: {{ .Values.colour }}}
"""
    leader.repository.commit({**chart("shop"), "shop/templates/secret.yaml": template.replace(b"}}}", b"}} }")})
    status = await leader.add(path="shop")
    password = secret_data(leader, "db")["password"]
    assert "data.password" in status.skipped[0].reason
    leader.begin_term()
    assert not (await leader.sync()).drift
    assert not (await leader.sync({"shop/values.yaml": {"colour": "red"}})).error
    assert secret_data(leader, "db") == {"password": password, "user": b"red"}


@pytest.mark.program("SOPS", "ran its main job", "encrypts YAML, JSON, dotenv and binary files for a git source")
async def test_sops_files_are_decrypted_in_manifests_generators_and_values(leader):
    key, generator = new_age_key(), {"name": "made", "envs": ["app.env"], "files": ["tls.key", "app.json"]}
    values = b"colour: teal\nlist:\n# a comment\n- 1\n- 2.5\n- true\n"
    kustomization = {
        "resources": ["keys.yaml"],
        "namePrefix": "app-",
        "secretGenerator": [generator | {"options": {"disableNameSuffixHash": True}}],
    }
    files = {
        "plain/keys.yaml": encrypted(key, SECRET, "yaml", "--encrypted-regex=^(data|stringData)$"),
        "plain/whole.yaml": encrypted(
            key, SECRET.replace(b"keys", b"whole") + b"---\n" + SECRET.replace(b"keys", b"two")
        ),
        "app/kustomization.yaml": kustomization,
        "app/keys.yaml": encrypted(key, SECRET),
        "app/app.env": encrypted(key, b"# comment\nTOKEN=a=b\n", "dotenv"),
        "app/tls.key": encrypted(key, b"\xff\x00binary\n", "binary"),
        "app/app.json": encrypted(key, b'{"a": [1, 2.5, true, null]}', "json"),
        "other-cluster/keys.yaml": encrypted(new_age_key(), SECRET),
        "env.yaml": encrypted(key, values),
    }
    leader.repository.commit({**files, **chart("shop")})
    await store_key(leader, new_age_key() + key)
    for name, options in (("plain", {}), ("app", {}), ("shop", {"values": ["env.yaml"]})):
        assert not (await leader.add(name, name, DECRYPTING | options)).error
    for name in ("keys", "whole", "two", "app-keys"):
        assert secret_data(leader, name) == {"password": b"hunter2", "empty": b""}
    made = secret_data(leader, "app-made")
    assert (made["TOKEN"], made["tls.key"]) == (b"a=b", b"\xff\x00binary\n")
    assert json.loads(made["app.json"]) == {"a": [1, 2.5, True, None]} and leader.maps()["shop"]["colour"] == "teal"
    await leader.sync({"shop/templates/fail.yaml": b'{{ fail (print "bad " .Values.colour) }}'})
    assert "bad ***" in (error := await shown_error(leader)) and "teal" not in error


async def test_ini_files_and_merge_keys_are_decrypted_as_sops_does_or_not_applied(leader):
    key = new_age_key()
    inputs = {
        "all.ini": encrypted(key, INI, "ini"),
        "some.ini": encrypted(key, INI, "ini", "--encrypted-regex=^user$"),
        "values.yaml": encrypted(key, MERGING),
    }
    generator = {"name": "made", "files": list(inputs), "options": {"disableNameSuffixHash": True}}
    files = {f"app/{name}": text for name, text in inputs.items()} | {"keys.yaml": encrypted(key, MERGING_SECRET)}
    files |= {**chart("shop"), "shop/values.yaml": inputs["values.yaml"]}
    leader.repository.commit(files | {"app/kustomization.yaml": {"configMapGenerator": [generator]}})
    await store_key(leader, key)
    assert not (await leader.add(options=DECRYPTING)).error
    made = leader.maps()["made"]
    for name in ("all.ini", "some.ini"):
        assert made[name] == decrypted(key, inputs[name], "ini").decode()
    assert yaml.safe_load(made["values.yaml"]) == yaml.safe_load(decrypted(key, inputs["values.yaml"], "yaml"))
    assert secret_data(leader, "merged") == {"user": b"ann", "password": b"hunter2"}
    assert leader.maps()["shop"]["colour"] == "teal"
    await leader.sync({"app/all.ini": encrypted(new_age_key(), INI, "ini")})
    assert "(ConfigMap made): contains a value from a SOPS file" in await shown_error(leader)
    assert leader.maps()["made"] == made


@pytest.mark.parametrize(
    ("file", "text", "quoted"),
    [
        ("values.schema.json", b'{"properties": {"pin": {"maximum": 9}}}', "48,151"),
        ("templates/t.yaml", b'{{ fail (print "it is " .Values.flag) }}', "it is true"),
        ("templates/t.yaml", b"{{ fail (b64enc .Values.word) }}", "aHVudGVyMg=="),
        ("templates/t.yaml", LABELLED, "-hunter2"),  # the API server rejects the label
    ],
)
async def test_only_readers_of_the_keys_see_an_error_that_quotes_a_decrypted_value(leader, file, text, quoted):
    api, key = leader.api, new_age_key()
    values = encrypted(key, b"pin: 48151\nflag: true\nword: hunter2\n")
    leader.repository.commit({**chart("shop"), "env.yaml": values, f"shop/{file}": text})
    await store_key(leader, key)
    for role in ("view", "edit"):
        await api.request("POST", collection_of(binding := role_binding(role, role)), binding)
    status = await leader.add(path="shop", options=DECRYPTING | {"values": ["env.yaml"]})
    assert quoted in await shown_error(leader, who=ClientCertificate("edit", ()))
    for_viewer = await api.request("GET", SOURCES, who=ClientCertificate("view", ()))
    stored = await api.request("GET", "/api/v1/namespaces/kube-system/configmaps")
    for seen in map(str, (for_viewer, stored, leader.problems())):
        assert quoted not in seen and "may contain decrypted values" in seen
    assert (await leader.sync()).sealed_error == status.sealed_error  # or each sync would write the record
    await store_key(leader, new_age_key())
    assert "may contain decrypted values" in await shown_error(leader)


async def test_drift_does_not_name_a_list_item_by_its_decrypted_value(leader):
    key, path = new_age_key(), "/api/v1/namespaces/default/services/web"
    service = b"{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 4815, name: a}]}}"
    leader.repository.commit({"web.yaml": encrypted(key, service)})
    await store_key(leader, key)
    await leader.add(options=DECRYPTING)
    patch = [{"op": "replace", "path": "/spec/ports/0/name", "value": "b"}]
    await leader.api.request("PATCH", path, patch, content_type="application/json-patch+json")
    assert [each.change for each in (await leader.sync()).drift] == ["spec.ports[...]"]


async def test_ciphertext_is_never_applied_and_a_new_key_takes_effect_without_a_commit(leader):
    key = new_age_key()
    keys = encrypted(key, SECRET, "yaml", "--encrypted-regex=^stringData$")
    generated = {"app/kustomization.yaml": {"secretGenerator": [{"name": "made", "envs": ["app.env"]}]}}
    leader.repository.commit({"keys.yaml": keys, **generated, "app/app.env": encrypted(key, b"A=1\n", "dotenv")})
    assert (await leader.add()).error.count("--decryption-secret") == 2 and set(leader.maps()) == {"a", "b"}
    await store_key(leader, "AGE-SECRET-KEY-1NOPE")
    await leader.add(options=DECRYPTING)
    assert "the age key is invalid" in (error := await shown_error(leader)) and "NOPE" not in error
    await store_key(leader, new_age_key())
    await leader.sync()
    assert "none of the source's age keys" in await shown_error(leader)
    assert [each.metadata.name for each in leader.api.store.view().list(Secret)] == ["age"]
    await store_key(leader, key)
    assert not (await leader.sync()).error
    await leader.sync({"keys.yaml": keys.replace(b"password:", b"other:")})
    assert "stringData.other was changed or moved" in await shown_error(leader)
    assert "password" in secret_data(leader, "keys")


async def test_missing_helm_has_a_remedy(leader, monkeypatch, tmp_path):
    monkeypatch.setattr(limited_programs, "SEARCH_PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("PATH", "")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/git").symlink_to("/usr/bin/git")
    leader.repository.commit(chart("shop"))
    status = await leader.add(path="shop")
    assert "helm is not installed on the leader" in status.error and "/usr/local/bin" in status.remedy
