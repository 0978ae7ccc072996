"""The objects that a preview or rehearsal takes from a namespace with several applications."""

from __future__ import annotations

import pytest

from orchestr8.applications.boundary import MEMBER_KINDS, Boundaries, Ref, outline_of
from orchestr8.applications.calls import describe_unknown_call
from orchestr8.applications.clone import CloneOptions, plan_clone
from orchestr8.applications.clone_selection import CopiedPart, select_copied, withheld_images
from orchestr8.applications.databases.objects import DatabaseRequest, database_objects
from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, application_objects, https_ingress

SHOP_OBJECTS = {"deployment/shop", "service/shop", "ingress/shop"}
DB_OBJECTS = {"deployment/db", "service/db", "secret/db", "networkpolicy/db", "pvc/db-postgres17"}


def obj(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def application(name, **options):
    image = f"localhost/default/{name}:1"
    return application_objects(DeployOptions(name=name, image=image, port=80, host=f"{name}.org", **options))


def database():
    return database_objects(DatabaseRequest(engine="postgres", name="db", version="17"), {}, "password")


def cache():
    template = {"metadata": {"labels": {"role": "cache"}}, "spec": {"containers": [{"name": "a", "image": "cache"}]}}
    return [
        obj("StatefulSet", "cache", spec={"template": template}),
        obj("Service", "cache", spec={"selector": {"role": "cache"}}),
    ]


def boundaries(documents):
    return Boundaries(outline_of(each) for each in documents if each["kind"] in MEMBER_KINDS)


def selected(documents, **part):
    return select_copied(documents, CopiedPart("shop", **part), boundaries(documents))


def names(documents):
    return {str(Ref(each["kind"], each["metadata"]["name"])) for each in documents}


def test_copy_has_the_shared_database_and_only_the_neighbours_that_are_named():
    url = {"DATABASE_URL": "db"}
    documents = [*application("shop", databases=url), *database(), *cache(), obj("Secret", "keys")]
    documents += application("blog", databases=url, env_secrets=("keys",))
    assert names(selected(documents)) == SHOP_OBJECTS | DB_OBJECTS
    assert withheld_images(documents, selected(documents)) == {"localhost/default/blog", "docker.io/library/cache"}
    assert names(selected(documents, calls=("sts/cache",))) - SHOP_OBJECTS - DB_OBJECTS == names(cache())
    assert names(selected(documents, calls=("app/blog", "sts/cache"))) == names(documents)


def test_new_version_brings_the_database_that_it_begins_to_use():
    documents = [*application("shop"), *database()]
    assert names(selected(documents)) == SHOP_OBJECTS
    assert names(selected(documents, added={"Secret": ["db"]})) == SHOP_OBJECTS | DB_OBJECTS


def test_copy_keeps_what_restricts_or_serves_its_pods():
    def selecting(application):
        return {"matchLabels": {APPLICATION_LABEL: application}}

    def binding(name, account):
        subjects = [{"kind": "ServiceAccount", "name": account}]
        return [obj("Role", name), obj("RoleBinding", name, subjects=subjects, roleRef={"kind": "Role", "name": name})]

    needed = [
        *(obj("ResourceQuota", "quota"), obj("LimitRange", "limits"), obj("Secret", "registry")),
        obj("ServiceAccount", "default", imagePullSecrets=[{"name": "registry"}]),
        obj("NetworkPolicy", "deny-all", spec={"podSelector": {}}),
        obj("NetworkPolicy", "to-shop", spec={"podSelector": selecting("shop")}),
        obj("PodDisruptionBudget", "shop", spec={"selector": selecting("shop")}),
        obj("Service", "shop-metrics", spec={"selector": {APPLICATION_LABEL: "shop"}}),
        *binding("reader", "default"),
    ]
    others = [
        obj("ServiceAccount", "robot", imagePullSecrets=[{"name": "robot-registry"}]),
        *(obj("Secret", "robot-registry"), obj("Secret", "git-login"), obj("ConfigMap", "settings")),
        obj("NetworkPolicy", "to-blog", spec={"podSelector": selecting("blog")}),
        obj("PodDisruptionBudget", "blog", spec={"selector": selecting("blog")}),
        obj("Service", "external", spec={}),
        *binding("writer", "robot"),
    ]
    documents = [*application("shop"), *application("blog"), *needed, *others]
    assert names(selected(documents)) == SHOP_OBJECTS | names(needed)


def test_every_ingress_for_its_hosts_stays_but_without_a_neighbours_hosts_and_secrets():
    def ingress(name, secret, *routes):
        parts = [https_ingress(service, "default", host, 80, {})["spec"] for host, service in routes]
        tls = [{"hosts": [host], "secretName": f"{name}-{host}"} for host, _ in routes]
        document = obj("Ingress", name, spec={"rules": [each["rules"][0] for each in parts], "tls": tls})
        document["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/auth-secret": secret}
        return [document, obj("Secret", secret), *(obj("Secret", each["secretName"]) for each in tls)]

    documents = [
        *application("shop"),
        *application("blog"),
        *ingress("admin", "admins", ("shop.org", "shop")),
        *ingress("news", "authors", ("shop.org", "blog"), ("blog.org", "blog")),
    ]
    copied = selected(documents)
    assert names(copied) == SHOP_OBJECTS | {"ingress/admin", "secret/admins", "secret/admin-shop.org", "ingress/news"}
    news = copied[-1]["spec"]
    assert ([each["host"] for each in news["rules"]], [each["hosts"] for each in news["tls"]]) == (
        ["shop.org"],
        [["shop.org"]],
    )


def test_variable_does_not_lead_to_a_neighbour_that_is_not_copied():
    documents = [*application("shop", env={"NEWS": "https://blog.org/feed"}), *application("blog")]
    options = CloneOptions(source="default", copy="cart", host="cart.shop.org", main_host="shop.org")
    objects = {each["kind"]: each["spec"] for each in plan_clone(selected(documents), options, documents).objects}
    env = objects["Deployment"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "NEWS", "value": "https://blog-org.cart.shop.org/feed"} in env
    assert [each["host"] for each in objects["Ingress"]["rules"]] == ["cart.shop.org"]


@pytest.mark.parametrize(
    ("call", "problem"),
    [
        *((each, "") for each in ("app/blog", "database/db", "sts/cache")),
        ("app/blgo", "app/blgo does not exist"),
        ("deploy/blog", "deploy/blog cannot be copied under that name: use app/blog"),
        ("app/db", "app/db cannot be copied under that name: use database/db"),
        ("blog", "blog is not an application, database or workload"),
    ],
)
def test_call_must_name_an_owner(call, problem):
    assert describe_unknown_call(call, boundaries([*application("blog"), *database(), *cache()])) == problem
