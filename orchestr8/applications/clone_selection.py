"""Choose the objects of a preview or rehearsal, which copies one application and nothing of its neighbours. Pure.

The boundary names the members. The copy also needs the objects without an owner that apply to those members, above all
the ones that restrict them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from orchestr8.api.images.names import InvalidImageName, parse
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import LabelSelector
from orchestr8.applications.boundary import APPLICATION, Boundaries, Ref, Scope, referenced_names
from orchestr8.applications.calls import called_scope
from orchestr8.applications.clone_variables import pod_labels, pod_template
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.objects import Document, annotations_of

_NAMESPACE_LIMITS = ("LimitRange", "ResourceQuota")
_SELECTOR_FIELDS = {"NetworkPolicy": "podSelector", "PodDisruptionBudget": "selector"}
_ANNOTATED_KINDS = {"auth-secret": "Secret", "auth-tls-secret": "Secret", "auth-proxy-set-headers": "ConfigMap"}


class CopiedPart(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """An application, and the neighbours that it ``calls``.

    The new version of a rehearsal may need ``added`` objects, and may no longer mount the ``removed_host_paths``.
    """

    application: str
    calls: tuple[str, ...] = ()
    added: dict[str, list[str]] = {}  # names, by kind
    removed_host_paths: tuple[str, ...] = ()

    def members(self, boundaries: Boundaries) -> frozenset[Ref]:
        scopes = Scope(APPLICATION, self.application), *filter(None, map(called_scope, self.calls))
        added = [Ref(kind, name) for kind, names in self.added.items() for name in names]
        return boundaries.with_databases(added).union(*(boundaries.of(each).members for each in scopes))


def select_copied(documents: Sequence[Document], part: CopiedPart, boundaries: Boundaries) -> list[Document]:
    """Return the namespace's objects that the copy gets. An Ingress keeps only the rules for the copy's hosts."""
    chosen = {*part.members(boundaries), Ref("ServiceAccount", "default")}
    pods = [labels for each in documents if _ref(each) in chosen and (labels := pod_labels(each)) is not None]
    accounts = {each.name for each in chosen if each.kind == "ServiceAccount"}
    for each in documents:
        chosen.update(_needed_objects(each, pods, accounts, boundaries))
    ingresses = [each for each in documents if each["kind"] == "Ingress"]
    hosts = set[str]()
    for each in ingresses:
        routed = {host for host, service in routes_of(each) if Ref("Service", service) in chosen}
        if routed or _ref(each) in chosen:
            hosts.update(routed, ingress_hosts(each) if _ref(each) in chosen else ())
            chosen.update(_annotated_objects(each))
        if routed and routed == {*ingress_hosts(each)}:  # otherwise its certificates may be a neighbour's too
            chosen.update(referenced_names(each["spec"]))
    # Any Ingress for these hosts may protect a path, which would be open without it.
    narrowed = (_with_hosts(each, hosts) for each in ingresses if not hosts.isdisjoint(ingress_hosts(each)))
    return [*(each for each in documents if _ref(each) in chosen and each["kind"] != "Ingress"), *narrowed]


def withheld_images(documents: Iterable[Document], copied: Iterable[Document]) -> set[str]:
    """Return the images, without their tags, that only neighbours run. Others may be the base of a preview's build."""
    return {*_image_names(documents)} - {*_image_names(copied)}


def _image_names(documents: Iterable[Document]) -> Iterator[str]:
    for template in filter(None, map(pod_template, documents)):
        for container in (*template["spec"].get("initContainers", ()), *template["spec"]["containers"]):
            with suppress(InvalidImageName):
                yield parse(container.get("image", "")).name


def routes_of(ingress: Document) -> Iterator[tuple[str, str]]:
    """Yield each host name with the Services behind it."""
    for rule in ingress["spec"].get("rules", ()):
        for path in rule.get("http", {}).get("paths", ()):
            if rule.get("host") and (service := path["backend"].get("service")):
                yield rule["host"], service["name"]


def selects(service: Document, pods: Sequence[Mapping[str, str]]) -> bool:
    """Return whether the Service selects a pod with one of these sets of labels."""
    selector = service["spec"].get("selector")
    return bool(selector) and any(selector.items() <= labels.items() for labels in pods)


def _needed_objects(
    document: Document, pods: Sequence[Mapping[str, str]], accounts: Collection[str], boundaries: Boundaries
) -> Iterator[Ref]:
    """Yield the object and what it refers to, if it applies to the copied pods or service accounts."""
    ref = _ref(document)
    if ref.kind in _NAMESPACE_LIMITS:
        yield ref
    elif ref.kind == "Service":
        if boundaries.owner_of(ref) is None and selects(document, pods):
            yield ref
    elif ref.kind in _SELECTOR_FIELDS:
        selector = selectors.from_object(
            msgspec.convert(document["spec"].get(_SELECTOR_FIELDS[ref.kind], {}), LabelSelector)
        )
        if any(map(selector.matches, (*pods, {}))):  # the pod of a release command has no labels
            yield ref
    elif ref.kind == "ServiceAccount" and ref.name in accounts:
        yield from referenced_names(document.get("imagePullSecrets", []), "imagePullSecrets")
    elif ref.kind == "RoleBinding":
        bound = {each["name"] for each in document.get("subjects", ()) if each["kind"] == "ServiceAccount"}
        if not bound.isdisjoint(accounts):
            yield from (ref, Ref(document["roleRef"]["kind"], document["roleRef"]["name"]))


def _annotated_objects(ingress: Document) -> Iterator[Ref]:
    """Yield the objects with which an Ingress checks logins. Without them, it refuses every request."""
    for key, text in annotations_of(ingress).items():
        yield from (Ref(kind, text.rpartition("/")[2]) for end, kind in _ANNOTATED_KINDS.items() if key.endswith(end))


def _with_hosts(ingress: Document, hosts: Collection[str]) -> Document:
    spec = ingress["spec"]
    rules = [each for each in spec["rules"] if each.get("host") in hosts]
    others = {*ingress_hosts(ingress)}.difference(hosts)
    tls = (each | {"hosts": [it for it in each.get("hosts", ()) if it not in others]} for each in spec.get("tls", ()))
    kept = [new for new, old in zip(tls, spec.get("tls", ()), strict=True) if new["hosts"] or not old.get("hosts")]
    return ingress | {"spec": spec | {"rules": rules, "tls": kept}}


def _ref(document: Document) -> Ref:
    return Ref(document["kind"], document["metadata"]["name"])
