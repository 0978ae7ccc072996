"""The directory of an exported application, and the selection and renaming of its objects."""

import base64
import datetime as dt
import json

import pytest

from orchestr8.applications.boundary import Ref
from orchestr8.applications.databases.objects import DatabaseRequest, database_objects
from orchestr8.applications.followers import FOLLOWS, derived_template, is_up_to_date, updated_follower
from orchestr8.applications.objects import ApplicationVolume, DeployOptions, application_objects, https_ingress
from orchestr8.cli.exports import portable, renaming
from orchestr8.cli.exports.directory import OBJECTS, ExportIndex, NewExport, StoredExport
from orchestr8.cli.exports.portable import ref_of
from orchestr8.cli.exports.renaming import ImportPlace, Renaming
from orchestr8.cli.output.failures import Failure
from orchestr8.compose.coolify.generated import USED_VALUES, new_secrets
from orchestr8.compose.objects import labels, new_object

_OLD = ImportPlace("old", "shop")
_TAR = "volumes/data.tar"


def _application(name="shop", **options):
    volume = ApplicationVolume(path="/data")
    app = DeployOptions(name=name, namespace="old", image="i:1", port=80, host=f"{name}.test", volume=volume, **options)
    return application_objects(app)


def _shop():
    objects = _application(databases={"DATABASE_URL": "db"}, env={"SELF": "http://shop.old.svc", "SITE": "shop.test"})
    main = next(each for each in objects if each["kind"] == "Deployment")
    metadata = {"name": "worker", "labels": {FOLLOWS: "shop"}}
    worker = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata}
    template = derived_template(main, "worker")
    template["metadata"]["labels"] = {"app": "worker"}
    worker["spec"] = {"selector": {"matchLabels": {"app": "worker"}}, "template": template}
    return [*objects, worker, *database_objects(DatabaseRequest(engine="postgres", name="db"), {}, "secret")]


def _renamed(new, taken=(), host=""):
    documents = _shop()
    names = renaming.choose_names(documents, _OLD, new, taken, ())
    hosts = renaming.choose_hosts(documents, _OLD, host) if host else {}
    plan = Renaming(_OLD, new, names, hosts, {"i:1": "localhost/new/i:1"})
    return {str(ref_of(each)): each for each in renaming.rename_objects(documents, plan, lambda: "fresh")}


def _container(workload):
    return workload["spec"]["template"]["spec"]["containers"][0]


def test_application_next_to_its_original_shares_nothing_with_it():
    originals = set(map(ref_of, _shop()))
    objects = _renamed(ImportPlace("old", "trial"), originals, "trial.test")
    assert originals.isdisjoint(map(ref_of, objects.values()))
    text = json.dumps([*objects.values()])
    assert "shop" not in text and '"db"' not in text
    url = base64.b64decode(objects["secret/trial-db"]["data"]["DATABASE_URL"]).decode()
    assert url == "postgresql://app:fresh@trial-db:5432/app"
    assert "pvc/trial-db-postgres18" in objects


def test_no_selector_matches_the_pods_of_the_original():
    objects = _renamed(ImportPlace("old", "trial"), set(map(ref_of, _shop())), "trial.test")
    assert renaming.find_shared_pods([*objects.values()], _shop()) is None
    objects["deployment/trial-worker"]["spec"]["template"]["metadata"]["labels"]["app"] = "worker"
    shared = renaming.find_shared_pods([*objects.values()], _shop())
    assert shared == (Ref("Deployment", "worker"), Ref("Deployment", "trial-worker"))


def test_a_selector_for_a_neighbour_keeps_its_value():
    peers = [{"podSelector": {"matchLabels": each}} for each in ({"role": "worker"}, {"app": "worker"})]
    policy = {"kind": "NetworkPolicy", "metadata": {"name": "shop"}, "spec": {"ingress": [{"from": peers}]}}
    plan = Renaming(_OLD, ImportPlace("old", "trial"), {Ref("Deployment", "worker"): "trial-worker"}, {}, {})
    objects = renaming.rename_objects([*_shop(), policy], plan, str)
    (rule,) = objects[-1]["spec"]["ingress"]
    assert [each["podSelector"]["matchLabels"] for each in rule["from"]] == [
        {"role": "worker"},
        {"app": "trial-worker"},
    ]


def test_database_keeps_its_name_and_password_in_another_namespace():
    objects = _renamed(ImportPlace("new", "trial"))
    assert base64.b64decode(objects["secret/db"]["data"]["DATABASE_PASSWORD"]) == b"secret"
    values = {each["name"]: each.get("value") for each in _container(objects["deployment/trial"])["env"]}
    assert (values["SELF"], values["SITE"]) == ("http://trial.new.svc", "shop.test")


def test_renamed_worker_still_follows_every_variable():
    objects = _renamed(ImportPlace("old", "trial"), set(map(ref_of, _shop())), "trial.test")
    main, worker = objects["deployment/trial"], objects["deployment/trial-worker"]
    assert is_up_to_date(worker, main) and _container(worker)["env"] == _container(main)["env"]
    _container(main)["env"] = [{"name": "SITE", "value": "later"}]
    assert _container(updated_follower(worker, main))["env"] == _container(main)["env"]


def test_repeated_import_keeps_a_new_name_after_the_old_one_became_free():
    names = renaming.choose_names(_shop(), _OLD, ImportPlace("old", "trial"), (), {Ref("Secret", "trial-db")})
    assert names[Ref("Deployment", "db")] == "trial-db"


def test_export_has_what_restricts_the_application_and_nothing_of_a_neighbour():
    guard = https_ingress("shop", "old", "shop.test", 80, {})
    guard["metadata"] = {"name": "admin", "annotations": {"ingress.orchestr8.io/auth-secret": "logins"}}
    logins = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "logins"}}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"}}
    manifests = [*_shop(), *_application("blog"), guard, logins, policy | {"spec": {"podSelector": {}}}]
    objects, warnings = portable.select_objects("shop", manifests)
    assert set(map(ref_of, objects)) == set(map(ref_of, (*_shop(), guard, logins)))
    assert warnings == ["skipped networkpolicy/deny, because it applies to the whole namespace"]
    assert not [*portable.shared_claims("shop", manifests)]
    sharing = [*_shop(), *_application("blog", databases={"URL": "db"})]
    assert [*portable.shared_claims("shop", sharing)] == ["database/db is also used by app/blog"]


def test_generated_passwords_of_a_template_follow_its_name():
    claim = new_object("PersistentVolumeClaim", "data", labels("wiki"), spec={})
    claim["metadata"]["annotations"] = {USED_VALUES: "SERVICE_PASSWORD_GIVEN"}
    values = {"SERVICE_PASSWORD_GIVEN": "typed", "SERVICE_PASSWORD_NEW": ""}
    secrets = [each for project in ("wiki", "other") for each in new_secrets(project, values, {}, b"seed")]
    objects, _ = portable.select_objects("wiki", [claim, *secrets])
    old, new = ImportPlace("old", "wiki", "wiki"), ImportPlace("new", "notes", "notes")
    plan = Renaming(old, new, renaming.choose_names(objects, old, new, (), ()), {}, {})
    names = {ref_of(each).name for each in renaming.rename_objects(objects, plan, str)}
    assert names == {"data", "notes-service-password-given", "notes-service-password-new"}


def _write(path, **fields):
    (new := NewExport(path)).begin()
    new.add(_TAR).write_bytes(b"data")
    index = {"format": 1, "id": "1", "application": "a", "namespace": "n", "exported_at": dt.datetime.now(dt.UTC)}
    new.finish(ExportIndex(**index | fields), {OBJECTS: ""})
    return path


def test_only_an_interrupted_export_is_overwritten(tmp_path):
    (interrupted := NewExport(path := tmp_path / "export")).begin()
    interrupted.add("volumes/old.tar").write_bytes(b"old")
    with pytest.raises(Failure, match="it was interrupted"):
        StoredExport(path)
    StoredExport(_write(path)).verify([_TAR])
    assert not (path / "volumes/old.tar").exists() and path.stat().st_mode & 0o777 == 0o700
    with pytest.raises(Failure, match="is not empty"):
        NewExport(path)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda path: (path / _TAR).write_bytes(b"dat"), "does not match its checksum"),
        (lambda path: (path / _TAR).unlink(), "is missing"),
        (lambda path: (path / "SHA256SUMS").unlink(), "is missing"),
        (lambda path: (path / "SHA256SUMS").write_bytes(b"\xff"), "does not list"),
        (lambda path: (path / "export.json").write_text("{}"), "does not match its checksum"),
        (lambda path: (path / _TAR).rename(path / "x") and (path / _TAR).symlink_to(path / "x"), "not a regular"),
    ],
)
def test_damaged_export_is_refused(tmp_path, damage, message):
    damage(path := _write(tmp_path / "export"))
    with pytest.raises(Failure, match=message):
        StoredExport(path).verify([_TAR])


@pytest.mark.parametrize(("fields", "message"), [({"format": 2}, "a newer"), ({"volumes": ("../x",)}, "is invalid")])
def test_unknown_index_is_refused(tmp_path, fields, message):
    with pytest.raises(Failure, match=message):
        StoredExport(_write(tmp_path / "export", **fields))
