"""What belongs to an application, and what it shares."""

from orchestr8.applications.boundary import Boundaries, Ref, Scope, SharedPart, outline_of

SHOP, BLOG = Scope("app", "shop"), Scope("app", "blog")
CLAIM = "PersistentVolumeClaim"


def document(kind, name, labels=None, **spec):
    return {"kind": kind, "metadata": {"name": name, "labels": labels or {}}, "spec": spec}


def workload(name, labels=None, *, kind="Deployment", claims=(), secrets=(), config_maps=(), **spec):
    sources = [{"secretRef": {"name": each}} for each in secrets]
    sources += [{"configMapRef": {"name": each}} for each in config_maps]
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    pod = {"containers": [{"name": "main", "envFrom": sources}], "volumes": volumes}
    return document(kind, name, labels, template={"spec": pod}, **spec)


def application(name, **uses):
    labels = {"orchestr8.io/application": name}
    return [workload(name, labels, **uses), document("Service", name, labels)]


def database(name):
    labels = {"orchestr8.io/database": name}
    server = workload(name, labels, claims=[f"{name}-postgres17"], secrets=[name])
    claims = [document(CLAIM, f"{name}-postgres{version}", labels) for version in (16, 17)]
    return [server, document("Secret", name, labels), *claims]


def boundaries(*groups):
    return Boundaries(outline_of(each) for group in groups for each in group)


def names(refs):
    return sorted(map(str, refs))


def test_neighbours_with_their_own_databases_share_nothing():
    found = boundaries(
        application("shop", claims=["uploads"], secrets=["orders"]),
        database("orders"),
        application("blog", secrets=["posts"]),
        database("posts"),
    )
    shop = found.of(SHOP)
    assert (shop.claims, shop.databases, shop.shared) == (["orders-postgres17", "uploads"], ("orders",), {})
    assert names(shop.own) == ["deployment/shop", "service/shop"]
    assert shop.members.isdisjoint(found.of(BLOG).members)


def test_a_database_is_found_without_its_secret():
    assert boundaries(application("shop", secrets=["db"]), database("db")[:1]).of(SHOP).databases == ("db",)


def test_a_neighbours_object_is_borrowed_and_an_unlabelled_ingress_is_a_user():
    certificate = document("Secret", "tls", {"orchestr8.io/application": "blog"})
    ingress = document("Ingress", "old", tls=[{"secretName": "tls"}])
    found = boundaries(application("shop", secrets=["tls", "keys"]), application("blog"), [certificate, ingress])
    assert names(found.of(SHOP).contents) == ["deployment/shop", "secret/keys", "service/shop"]
    assert names(found.other_users(Ref("Secret", "tls"), BLOG)) == ["app/shop", "ingress/old"]


def test_a_shared_database_is_one_part_with_all_its_objects():
    found = boundaries(application("shop", secrets=["db"]), application("blog", secrets=["db"]), database("db"))
    shared = found.of(SHOP).shared
    assert names(shared) == ["deployment/db", "pvc/db-postgres17", "secret/db"]
    assert set(shared.values()) == {SharedPart("database/db", (BLOG,))}
    assert set(found.of(Scope("database", "db")).shared.values()) == {SharedPart("database/db", (BLOG, SHOP))}


def test_a_workload_outside_any_application_counts_as_a_user():
    found = boundaries(application("shop", config_maps=["mail"]), [workload("report", config_maps=["mail"])])
    report = Scope("deployment", "report")
    assert found.of(SHOP).shared == {Ref("ConfigMap", "mail"): SharedPart("configmap/mail", (report,))}
    assert found.of(report).shared == {Ref("ConfigMap", "mail"): SharedPart("configmap/mail", (SHOP,))}


def test_an_own_secret_is_shared_while_a_neighbour_uses_it():
    secret = [document("Secret", "shop-env", {"orchestr8.io/application": "shop"})]
    blog = application("blog", secrets=["shop-env"])
    assert names(boundaries(application("shop"), secret, blog).of(SHOP).shared) == ["secret/shop-env"]
    assert boundaries(secret, blog).of(BLOG).shared == {}  # the shop was deleted


def test_followers_and_autoscalers_belong_to_the_owner_of_their_workload():
    service = workload("my-shop-web", {"compose.orchestr8.io/project": "my_shop"})
    worker = workload("mailer", {"orchestr8.io/follows": "my-shop-web"})
    scaler = document("HorizontalPodAutoscaler", "web", scaleTargetRef={"kind": "Deployment", "name": "my-shop-web"})
    own = boundaries([service, worker, scaler]).of(Scope("app", "my-shop")).own
    assert names(own) == ["deployment/mailer", "deployment/my-shop-web", "horizontalpodautoscaler/web"]


def test_a_stateful_set_has_the_claims_of_its_templates():
    kafka = workload("kafka", kind="StatefulSet", volumeClaimTemplates=[{"metadata": {"name": "data"}}])
    claims = [document(CLAIM, each) for each in ("data-kafka-0", "data-kafka-11", "data-kafka-ui-0")]
    assert boundaries([kafka], claims).of(Scope("statefulset", "kafka")).claims == ["data-kafka-0", "data-kafka-11"]
