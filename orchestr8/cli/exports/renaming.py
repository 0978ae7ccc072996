"""Give the objects of an exported application another namespace, name and host name. Pure.

With a new name, the objects that start with the old one follow it. A database or another object keeps its name unless
that is taken. The services of a Compose project always keep theirs, because they find each other by them.
"""

from __future__ import annotations

import base64
import copy
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple

from orchestr8.api.storage import backup_policy
from orchestr8.applications import clone
from orchestr8.applications.boundary import Ref, referenced_names
from orchestr8.applications.clone_variables import pod_template, use_copy_hosts
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import DATABASE_LABEL, ENGINE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.hosts import ingress_hosts, redirected_hosts
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import (
    APPLICATION_LABEL,
    DATABASE_URL,
    REDIRECT_HOSTS,
    Document,
    annotations_of,
    set_annotation,
)
from orchestr8.applications.update import CLAIM
from orchestr8.applications.variables import OWN_SECRET
from orchestr8.cli.exports.portable import database_of, generated_variables, image_fields, ref_of
from orchestr8.compose.coolify.generated import GENERATED_FOR, secret_name
from orchestr8.compose.objects import SERVICE_LABEL, ingress_name, label_value

_COMPOSE_PREFIX, _NETWORK_PREFIX = "compose.orchestr8.io/", "network.compose.orchestr8.io/"
_LABEL_FIELDS = ("labels", "matchLabels", "selector")
# What follows a project's name in the names of its sites and of its digest key.
_PROJECT_SUFFIX = re.compile(r"(-[a-z0-9-]+)?-ingress(-tls(-\d+)?)?|-inputs-digest-key")
_SELECTING_KINDS = ("DaemonSet", "Deployment", "Service", "StatefulSet")
_ANNOTATED_SECRETS = ("auth-secret", "auth-tls-secret")


class ImportPlace(NamedTuple):
    """An application's place. ``project`` is its label if it is a Compose project."""

    namespace: str
    name: str
    project: str = ""


class Renaming(NamedTuple):
    """``names`` has the objects that get another name, ``hosts`` the host names, and ``images`` the images.

    ``pod_labels`` are those that carry the name of their own Deployment, such as a worker's `app`.
    """

    old: ImportPlace
    new: ImportPlace
    names: Mapping[Ref, str]
    hosts: Mapping[str, str]
    images: Mapping[str, str]
    pod_labels: Collection[tuple[str, str]] = ()

    def name_of(self, kind: str, name: str) -> str:
        return self.names.get(Ref(kind, name), name)


def choose_names(
    documents: Sequence[Document], old: ImportPlace, new: ImportPlace, taken: Collection[Ref], imported: Collection[Ref]
) -> dict[Ref, str]:
    """Return the new names. ``taken`` are in use by others, and ``imported`` by an earlier attempt of this import."""
    if new.name == old.name:
        return {}

    def suffix_of(name: str) -> str | None:
        return name.removeprefix(old.name) if f"{name}-".startswith(f"{old.name}-") else None

    def renamed(name: str) -> str:
        return f"{new.name}-{name}" if (suffix := suffix_of(name)) is None else new.name + suffix

    def must_move(names: Mapping[Ref, str]) -> bool:
        return any(ref in taken or Ref(ref.kind, name) in imported for ref, name in names.items())

    certificates = (Ref("Secret", each["secretName"]) for each in _tls_entries(documents) if each.get("secretName"))
    generated = {ref_of(each) for each in documents if GENERATED_FOR in each["metadata"].get("labels", {})}
    names: dict[Ref, str] = {}
    for ref in (*(ref_of(each) for each in documents if not database_of(each)), *certificates):
        if old.project:
            follows = ref.kind not in ("Deployment", CLAIM) and _PROJECT_SUFFIX.fullmatch(suffix_of(ref.name) or "")
            names |= {ref: renamed(ref.name)} if follows or ref in generated else {}
        elif suffix_of(ref.name) is not None or must_move({ref: renamed(ref.name)}):
            names[ref] = renamed(ref.name)
    for variable in generated_variables(documents):
        names[Ref("Secret", secret_name(old.name, variable))] = secret_name(new.name, variable)
    for database in {*map(database_of, documents)} - {""}:
        refs = (ref_of(each) for each in documents if database_of(each) == database)
        if must_move(group := {each: renamed(database) + each.name.removeprefix(database) for each in refs}):
            names |= group
    return names


def choose_hosts(documents: Sequence[Document], old: ImportPlace, host: str) -> dict[str, str]:
    """Return the names that replace the application's if its main one becomes ``host``. Raises BadRequest."""
    site = Ref("Ingress", ingress_name(old.name) if old.project else old.name)
    main = next((name for each in documents if ref_of(each) == site for name in ingress_hosts(each)), "")
    options = clone.CloneOptions(source="the exported application", copy="", host=host, main_host=main)
    return {} if host == main else clone.map_hosts(documents, options)


def rename_objects(documents: Sequence[Document], plan: Renaming, new_password: Callable[[], str]) -> list[Document]:
    """Return the renamed objects. Certificates for replaced host names are left out."""
    outdated = {Ref("Secret", each.get("secretName", "")) for each in _tls_entries(documents) if plan.hosts}
    objects = [copy.deepcopy(each) for each in documents if ref_of(each) not in outdated]
    plan = plan._replace(pod_labels={label for each in objects for label in _own_name_labels(each)})
    addresses = {**plan.hosts, **_service_addresses(objects, plan)}
    for each in objects:
        _rename_identity(each, plan, new_password)
    # A follower must inherit the new values. It would otherwise take them for its own, and miss later changes.
    mains = [each for each in objects if not _is_follower(each)]
    _rename_contents(mains, plan)
    use_copy_hosts(mains, addresses)
    objects = clone.with_updated_followers(objects)
    _rename_contents([each for each in objects if _is_follower(each)], plan)
    use_copy_hosts(objects, addresses)
    return objects


def find_shared_pods(some: Sequence[Document], others: Sequence[Document]) -> tuple[Ref, Ref] | None:
    """Return an object of either group that selects the pods of a workload of the other, and that workload."""
    for selecting, selected in ((some, others), (others, some)):
        pods = [(each, pod_template(each) or {}) for each in selected]
        for each in (each for each in selecting if each["kind"] in _SELECTING_KINDS):
            selector = each["spec"].get("selector") or {}
            wanted = (selector if each["kind"] == "Service" else selector.get("matchLabels", {})).items()
            for workload, template in pods if wanted else ():
                if wanted <= template.get("metadata", {}).get("labels", {}).items():
                    return ref_of(each), ref_of(workload)
    return None


def _own_name_labels(document: Document) -> list[tuple[str, str]]:
    selector = document["spec"].get("selector", {}).get("matchLabels", {}) if document["kind"] == "Deployment" else {}
    return [(key, text) for key, text in selector.items() if "/" not in key and text == document["metadata"]["name"]]


def _is_follower(document: Document) -> bool:
    return FOLLOWS in document["metadata"].get("labels", {})


def _tls_entries(documents: Sequence[Document]) -> list[Document]:
    return [tls for each in documents if each["kind"] == "Ingress" for tls in each["spec"].get("tls", ())]


def _service_addresses(objects: Sequence[Document], plan: Renaming) -> dict[str, str]:
    """A variable with the full name of a Service would still lead to the original."""
    services = (each["metadata"]["name"] for each in objects if each["kind"] == "Service")
    return {
        f"{name}.{plan.old.namespace}{domain}": f"{plan.name_of('Service', name)}.{plan.new.namespace}{domain}"
        for name in services
        for domain in ("", ".svc", ".svc.cluster.local")
    }


def _rename_identity(document: Document, plan: Renaming, new_password: Callable[[], str]) -> None:
    (kind, name), metadata, database = ref_of(document), document["metadata"], database_of(document)
    metadata |= {"name": plan.name_of(kind, name), "namespace": plan.new.namespace}
    _rename_labels(document, "", plan)
    if database and kind == "Secret" and metadata["name"] != name:
        # With the old password, a connection string that names the original database would still work.
        url = ENGINES[metadata["labels"][ENGINE_LABEL]].url.format(password := new_password(), metadata["name"])
        values = {DATABASE_URL: url, "DATABASE_PASSWORD": password}
        document["data"] |= {key: base64.b64encode(text.encode()).decode() for key, text in values.items()}
    elif kind == CLAIM and not database and not plan.old.project:
        container_name = annotations_of(document).get(backup_policy.CONTAINER, "")
        set_annotation(document, backup_policy.CONTAINER, plan.name_of("Deployment", container_name))
    elif not database and (template := pod_template(document)) is not None:
        for container in (each for each in template["spec"]["containers"] if each["name"] == name):
            container["name"] = metadata["name"]


def _rename_labels(value: Any, field: str, plan: Renaming) -> None:
    if isinstance(value, list):
        for each in value:
            _rename_labels(each, "", plan)
    elif isinstance(value, dict) and field in _LABEL_FIELDS and all(isinstance(each, str) for each in value.values()):
        renamed = dict(_rename_label(key, text, plan) for key, text in value.items())
        value.clear()
        value.update(renamed)
    elif isinstance(value, dict):
        for key, each in value.items():
            _rename_labels(each, key, plan)


def _rename_label(key: str, text: str, plan: Renaming) -> tuple[str, str]:
    old, new = plan.old, plan.new
    if key in (DATABASE_LABEL, FOLLOWS) or (key, text) in plan.pod_labels:
        return key, plan.name_of("Deployment", text)
    if (key, text) in ((APPLICATION_LABEL, old.name), (f"{_COMPOSE_PREFIX}routes-of", object_name(old.name))):
        return key, new.name
    if key == "kubernetes.io/metadata.name" and text == old.namespace:
        return key, new.namespace
    if old.project and key.startswith(network := f"{_NETWORK_PREFIX}{old.project}_"):
        return _NETWORK_PREFIX + label_value(f"{new.project}_{key.removeprefix(network)}"), text
    names_project = key.startswith(_COMPOSE_PREFIX) and key != SERVICE_LABEL
    if old.project and names_project and f"{text}.".startswith(f"{old.project}."):
        return key, label_value(new.project + text.removeprefix(old.project))
    return key, text


def _rename_contents(objects: Sequence[Document], plan: Renaming) -> None:
    for each in objects:
        if "spec" in each:
            each["spec"] = _with_new_references(each["spec"], "", plan)
        if "imagePullSecrets" in each:
            each["imagePullSecrets"] = _with_new_references(each["imagePullSecrets"], "imagePullSecrets", plan)
        if (template := pod_template(each)) and (secret := annotations_of(template).get(OWN_SECRET)):
            set_annotation(template, OWN_SECRET, plan.name_of("Secret", secret))
        if target := each.get("spec", {}).get("scaleTargetRef"):
            target["name"] = plan.name_of(target["kind"], target["name"])
        if each["kind"] == "Ingress":
            _rename_in_ingress(each, plan)
    for holder, field in image_fields(objects):
        holder[field] = plan.images.get(holder[field], holder[field])


def _with_new_references(value: Any, field: str, plan: Renaming) -> Any:
    if isinstance(value, dict):
        return {key: _with_new_references(each, field if key == "name" else key, plan) for key, each in value.items()}
    if isinstance(value, list):
        return [_with_new_references(each, field, plan) for each in value]
    if not isinstance(value, str):
        return value
    if field in ("service", "serviceAccount"):
        return plan.name_of(field[0].upper() + field[1:], value)
    return next((plan.name_of(*each) for each in referenced_names(value, field)), value)


def _rename_in_ingress(ingress: Document, plan: Renaming) -> None:
    for rule in (each for each in ingress["spec"].get("rules", ()) if each.get("host") in plan.hosts):
        rule["host"] = plan.hosts[rule["host"]]
    for tls in (each for each in ingress["spec"].get("tls", ()) if "hosts" in each):
        tls["hosts"] = [plan.hosts.get(each, each) for each in tls["hosts"]]
    set_annotation(ingress, REDIRECT_HOSTS, ",".join(plan.hosts.get(each, each) for each in redirected_hosts(ingress)))
    for key, text in annotations_of(ingress).items():
        namespace, _, name = text.rpartition("/")
        if key.endswith(_ANNOTATED_SECRETS) and namespace in ("", plan.old.namespace):
            set_annotation(ingress, key, f"{plan.new.namespace}/" * bool(namespace) + plan.name_of("Secret", name))
