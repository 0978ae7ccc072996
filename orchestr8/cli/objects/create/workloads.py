"""The `create` subcommands for workloads, namespaces, quotas, disruption budgets and priority classes."""

from __future__ import annotations

import click

from orchestr8.applications.followers import derived_template
from orchestr8.cli.objects.create.derived_pods import as_typed, follower_labels, from_option, read_source
from orchestr8.cli.objects.create.new_objects import Document, container_name_for, creates, number_or_name, split_values
from orchestr8.cli.options.arguments import parse_map
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest

_command = click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND...]")


@creates(
    "deployment",
    "deployment web --image=nginx --replicas=3 --port=80\n"
    "deployment sleep --image=busybox -- sleep 1000\n"
    "deployment worker --from=deploy/shop -- celery worker",
)
@click.argument("name")
@_command
@click.option(
    "--image",
    "images",
    multiple=True,
    metavar="IMAGE",
    help="Container image; repeat the option for several containers.",
)
@from_option
@click.option("-r", "--replicas", type=int, default=1, show_default=True, help="Number of pods.")
@click.option("--port", type=int, help="Port on which the first container listens.")
def deployment(
    cluster: Cluster,
    name: str,
    command: tuple[str, ...],
    images: tuple[str, ...],
    source: str | None,
    replicas: int,
    port: int | None,
) -> Document:
    """Create a Deployment. With --from, it follows each rollout of that Deployment."""
    containers: list[Document] = [{"name": container_name_for(each), "image": each} for each in split_values(images)]
    template: Document = {"metadata": {}, "spec": {"containers": containers}}
    if followed := read_source(cluster, source, has_image=bool(containers)):
        template = derived_template(followed, container_name_for(name))
        containers = template["spec"]["containers"]
    if command and len(containers) > 1:
        raise BadRequest("a command cannot be combined with several images")
    containers[0] |= {"command": list(as_typed(cluster, source, command))} if command else {}
    containers[0] |= {"ports": [{"containerPort": port}]} if port is not None else {}
    labels = {"app": name}
    template["metadata"]["labels"] = labels
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels | (follower_labels(followed) if followed else {})},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


@creates("job", "job tidy --image=busybox -- rm -r /data/tmp\njob now --from=cronjob/backup")
@click.argument("name")
@_command
@click.option("--image", metavar="IMAGE", help="Image of the container.")
@click.option("--from", "source", metavar="cronjob/NAME", help="Create the Job from this CronJob's template.")
def job(cluster: Cluster, name: str, command: tuple[str, ...], image: str | None, source: str | None) -> Document:
    """Create a Job, which runs pods to completion."""
    if (image is None) == (source is None):
        raise BadRequest("specify exactly one of --image IMAGE and --from cronjob/NAME")
    base = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}}
    if source is None:
        return {**base, "spec": _job_spec(_image_template(name, str(image)), command, "Never")}
    if command:
        raise BadRequest("a command cannot be combined with --from")
    items = cluster.items([source])
    if len(items) != 1 or items[0].resource.kind != "CronJob" or not items[0].name:
        raise BadRequest("--from must have the form cronjob/NAME")
    cron_job = cluster.get(ResourceRef(items[0].resource, items[0].name))
    template = cron_job["spec"]["jobTemplate"]
    template_metadata = template.get("metadata") or {}
    owner = {"apiVersion": "batch/v1", "kind": "CronJob", "name": cron_job["metadata"]["name"]}
    metadata = {
        "name": name,
        "annotations": {"cronjob.kubernetes.io/instantiate": "manual", **(template_metadata.get("annotations") or {})},
        "ownerReferences": [{**owner, "uid": cron_job["metadata"]["uid"], "controller": True}],
        **({"labels": template_metadata["labels"]} if template_metadata.get("labels") else {}),
    }
    return {**base, "metadata": metadata, "spec": template["spec"]}


@creates(
    "cronjob",
    'cronjob backup --image=busybox --schedule="0 3 * * *" -- /bin/backup\n'
    'cronjob mail --from=deploy/shop --schedule="0 * * * *" -- ./send-mail',
)
@click.argument("name")
@_command
@click.option("--image", metavar="IMAGE", help="Image of the container.")
@from_option
@click.option("--schedule", required=True, metavar="CRON", help="Cron schedule: minute, hour, day, month, weekday.")
@click.option("--restart", type=click.Choice(("OnFailure", "Never")), default="OnFailure", help="Restart policy.")
def cronjob(
    cluster: Cluster,
    name: str,
    command: tuple[str, ...],
    image: str | None,
    source: str | None,
    schedule: str,
    restart: str,
) -> Document:
    """Create a CronJob, which runs a Job on a schedule. With --from, it follows each rollout of that Deployment."""
    followed = read_source(cluster, source, has_image=image is not None)
    pod = derived_template(followed, name) if followed else _image_template(name, str(image))
    template = {"metadata": {"name": name}, "spec": _job_spec(pod, as_typed(cluster, source, command), restart)}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name, **({"labels": follower_labels(followed)} if followed else {})},
        "spec": {"schedule": schedule, "jobTemplate": template},
    }


def _image_template(name: str, image: str) -> Document:
    return {"spec": {"containers": [{"name": name, "image": image}]}}


def _job_spec(template: Document, command: tuple[str, ...], restart: str) -> Document:
    container = template["spec"]["containers"][0] | ({"command": list(command)} if command else {})
    return {"template": template | {"spec": template["spec"] | {"containers": [container], "restartPolicy": restart}}}


@creates("namespace", "namespace shop")
@click.argument("name")
def namespace(cluster: Cluster, name: str) -> Document:
    """Create a namespace."""
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


@creates("quota", "quota small --hard=pods=10,requests.cpu=2,requests.memory=4Gi -n shop")
@click.argument("name")
@click.option("--hard", metavar="NAME=LIMIT,...", help="Limits for resources such as cpu, memory, pods, services.")
@click.option("--scopes", metavar="SCOPES", help="Count only objects in these scopes, such as BestEffort.")
def quota(cluster: Cluster, name: str, hard: str | None, scopes: str | None) -> Document:
    """Create a ResourceQuota, which limits a namespace's total resource usage."""
    spec = {"hard": parse_map(hard), "scopes": scopes.split(",") if scopes else []}
    return {
        "apiVersion": "v1",
        "kind": "ResourceQuota",
        "metadata": {"name": name},
        "spec": {field: value for field, value in spec.items() if value},
    }


@creates("pdb", "pdb web --selector=app=web --min-available=2\npdb web --selector=app=web --max-unavailable=25%")
@click.argument("name")
@click.option("--selector", required=True, metavar="LABELS", help="Selector for the pods.")
@click.option("--min-available", metavar="N|N%", help="Number or percentage of pods that must stay available.")
@click.option("--max-unavailable", metavar="N|N%", help="Number or percentage of pods that may be unavailable.")
def pdb(cluster: Cluster, name: str, selector: str, min_available: str | None, max_unavailable: str | None) -> Document:
    """Create a PodDisruptionBudget, which limits how many pods are evicted at once."""
    if (min_available is None) == (max_unavailable is None):
        raise BadRequest("specify exactly one of --min-available and --max-unavailable")
    bound = {"minAvailable": min_available} if min_available else {"maxUnavailable": max_unavailable}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": parse_map(selector)},
            **{field: number_or_name(str(value)) for field, value in bound.items()},
        },
    }


@creates("priorityclass", 'priorityclass high --value=1000 --description="Critical services"')
@click.argument("name")
@click.option("--value", type=int, default=0, help="Priority; pods with a higher value are scheduled first.")
@click.option("--global-default", is_flag=True, help="Use this class for pods that do not specify one.")
@click.option("--description", default="", metavar="TEXT", help="Description of when to use this class.")
@click.option(
    "--preemption-policy",
    type=click.Choice(("PreemptLowerPriority", "Never")),
    default="PreemptLowerPriority",
    help="Whether pods of this class may preempt pods with a lower priority.",
)
def priorityclass(
    cluster: Cluster, name: str, value: int, global_default: bool, description: str, preemption_policy: str
) -> Document:
    """Create a PriorityClass, which decides which pods are scheduled first."""
    return {
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": name},
        "value": value,
        "preemptionPolicy": preemption_policy,
        **({"globalDefault": True} if global_default else {}),
        **({"description": description} if description else {}),
    }
