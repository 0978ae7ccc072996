"""Give each application of a copy its own host name and URL, which production's variables may not mention. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from urllib.parse import urlsplit

from orchestr8.applications.boundary import DATABASE, Boundaries, Ref, Scope, application_of, outline_of
from orchestr8.applications.clone_selection import routes_of, selects
from orchestr8.applications.clone_variables import pod_labels, pod_template
from orchestr8.applications.hosts import redirected_hosts
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import COPY_HOST, COPY_URL, HTTP_ONLY, Document, annotations_of


def find_copy_urls(objects: Sequence[Document], namespace: str, main_host: str) -> dict[str, str]:
    """Return the URL of each application or other workload that has a Service, given the objects of the copy."""
    boundaries = Boundaries(map(outline_of, objects))
    groups: dict[Scope, list[Document]] = defaultdict(list)
    for each in (each for each in objects if pod_template(each) is not None):
        ref = Ref(each["kind"], each["metadata"]["name"])
        groups[boundaries.owner_of(ref) or Scope(*ref)].append(each)
    services = [each for each in objects if each["kind"] == "Service" and each["spec"].get("ports")]
    sites = [
        (host, service, ingress)
        for ingress in objects
        if ingress["kind"] == "Ingress"
        for host, service in routes_of(ingress)
        if "*" not in host and host not in redirected_hosts(ingress)
    ]
    sites.sort(key=lambda each: each[0] != main_host)
    urls: dict[str, str] = {}
    for scope, workloads in groups.items():
        pods = [pod_labels(each) or {} for each in workloads]
        own = {each["metadata"]["name"]: each for each in services if selects(each, pods)}
        if own and scope.kind != DATABASE:
            public = (_public_url(host, ingress) for host, service, ingress in sites if service in own)
            url = next(public, "") or _internal_url(own[_main_service(scope, own)], namespace)
            urls |= dict.fromkeys(map(_key, workloads), url)
    return urls


def set_copy_variables(objects: Iterable[Document], urls: Mapping[str, str]) -> None:
    """Change the objects in place. The copy of a copy has its source's values, which are replaced."""
    for each in objects:
        if (template := pod_template(each)) is None or (url := urls.get(_key(each))) is None:
            continue
        values = {COPY_HOST: urlsplit(url).hostname, COPY_URL: url}
        for container in (*template["spec"].get("initContainers", ()), *template["spec"]["containers"]):
            others = (variable for variable in container.get("env", ()) if variable["name"] not in values)
            # They come first, so that other variables can refer to them as $(NAME).
            container["env"] = [*({"name": name, "value": value} for name, value in values.items()), *others]


def _key(workload: Document) -> str:
    """The labels decide, so that a service which a later release adds gets its project's URL."""
    metadata = workload["metadata"]
    return application_of(metadata.get("labels") or {}) or f"{workload['kind'].lower()}/{metadata['name']}"


def _main_service(scope: Scope, names: Iterable[str]) -> str:
    """Prefer the Service that `deploy` has created for the site of a container or project."""
    return min(names, key=lambda name: (name not in (scope.name, object_name(scope.name, "ingress")), name))


def _public_url(host: str, ingress: Document) -> str:
    is_secure = ingress["spec"].get("tls") and annotations_of(ingress).get(HTTP_ONLY) != "true"
    return f"{'https' if is_secure else 'http'}://{host}"


def _internal_url(service: Document, namespace: str) -> str:
    return f"http://{service['metadata']['name']}.{namespace}.svc:{service['spec']['ports'][0]['port']}"
