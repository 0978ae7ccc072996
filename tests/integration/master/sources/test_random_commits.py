"""After any sequence of commits, the cluster must equal a fresh apply of the last one, with its data kept."""

import copy
import json
import os
import random

import pytest

from orchestr8.manifests import yaml_values
from orchestr8.manifests.user_fields import authored_part
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.object_paths import collection_of
from tests.support.apiserver.samples import config_map, deployment
from tests.support.seeds import seeds
from tests.support.sources import Leader, chart, encrypted, new_age_key

pytestmark = pytest.mark.slow

DIRECTORIES = ("plain", "kustomized", "chart")  # each is a source
KINDS = ("ConfigMap", "Secret", "Deployment", "Job", "PersistentVolumeClaim")
COMMITS = 5


def random_object(rng, kind, name):
    texts = {key: rng.choice("xyz") for key in rng.sample("abcd", rng.randint(0, 3))}
    metadata = {"name": name, **({"labels": dict(texts)} if rng.random() < 0.5 else {})}
    document = {"apiVersion": "v1", "kind": kind, "metadata": metadata}
    if kind == "ConfigMap":
        return document | {"data": texts}
    if kind == "Secret":
        return document | rng.choice(({"stringData": texts}, {"data": dict.fromkeys(texts, "eA==")}))
    if kind == "PersistentVolumeClaim":
        return document | {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    spec = copy.deepcopy(deployment()["spec"])
    container = spec["template"]["spec"]["containers"][0]
    container["env"] = [{"name": key, "value": value} for key, value in sorted(texts.items())]
    container |= rng.choice(({}, {"livenessProbe": {"exec": {"command": ["true"]}}}, {"workingDir": "/tmp"}))
    if kind == "Deployment":
        return document | {"apiVersion": "apps/v1", "spec": spec}
    pod = spec["template"]["spec"] | {"restartPolicy": "Never"}
    return document | {"apiVersion": "batch/v1", "spec": {"template": {"spec": pod}}}


def files_of(objects, key):
    """Return the repository's files. ``objects`` maps each kind and name to a directory and a manifest."""
    files = {**chart("chart"), **{f"{each}/anchor.yaml": config_map(each) for each in DIRECTORIES[:2]}}
    for (kind, name), (directory, document) in objects.items():
        text = yaml_values.dump(document).encode()
        if document.get("stringData"):
            text = encrypted(key, text, "yaml", "--encrypted-regex=^stringData$")
        files[f"{directory}{'/templates' * (directory == 'chart')}/{kind}-{name}.yaml"] = text
    resources = [path.partition("/")[2] for path in files if path.startswith("kustomized/")]
    return files | {"kustomized/kustomization.yaml": {"resources": resources}}


async def start_sources(leader, key):
    secret = {"metadata": {"name": "age"}, "stringData": {"age.agekey": key}}
    await leader.api.request("POST", "/api/v1/namespaces/default/secrets", secret)
    for each in DIRECTORIES:
        assert not (await leader.add(each, each, {"decryptionSecret": "age"})).error


def stored_objects(leader):
    view = leader.api.store.view()
    return {(kind, each.name): each for kind in KINDS for each in view.stored_list(kind, "default")}


def comparable(stored):
    return authored_part(json.loads(stored.json.replace(stored.obj.metadata.uid.encode(), b"UID")))


@pytest.mark.parametrize("seed", seeds(int(os.environ.get("O8_SOURCE_SEEDS", 2))))
async def test_random_commits_equal_a_fresh_apply(leader, programs, nursery, seed):
    rng, key = random.Random(seed), new_age_key()
    objects = {(kind, "o0"): (rng.choice(DIRECTORIES), random_object(rng, kind, "o0")) for kind in KINDS}
    for (kind, _), (_, document) in objects.items():
        if kind != "Job" and rng.random() < 0.5:
            await leader.api.request("POST", collection_of(document), document)
    leader.repository.commit(files := files_of(objects, key))
    await start_sources(leader, key)
    for _ in range(COMMITS):
        before = stored_objects(leader)
        for _ in range(5):
            name, edit = (rng.choice(KINDS), f"o{rng.randrange(2)}"), rng.choice(("change", "change", "move", "remove"))
            directory, document = objects.get(name) or (rng.choice(DIRECTORIES), random_object(rng, *name))
            objects[name] = (
                rng.choice(DIRECTORIES) if edit == "move" else directory,
                random_object(rng, *name) if edit == "change" else document,
            )
            if edit == "remove":
                del objects[name]
        leader.repository.commit(dict.fromkeys(files) | (files := files_of(objects, key)))
        if rng.random() < 0.3:
            leader.begin_term()
        for each in rng.sample(DIRECTORIES, len(DIRECTORIES)):
            assert not (await leader.sync(name=each)).error
        after = stored_objects(leader)
        for name, stored in before.items():
            if name[0] == "PersistentVolumeClaim" or (name in objects and name[0] != "Job"):
                assert after[name].obj.metadata.uid == stored.obj.metadata.uid, name
    fresh = await Leader(Api(), leader.repository, nursery).start()
    await start_sources(fresh, key)
    kept = {name: each for name, each in after.items() if name in objects or name[0] != "PersistentVolumeClaim"}
    assert {name: comparable(each) for name, each in kept.items()} == {
        name: comparable(each) for name, each in stored_objects(fresh).items()
    }
