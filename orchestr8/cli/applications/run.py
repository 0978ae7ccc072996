"""The `run` command, which runs a single pod in the background or attached to the terminal."""

from __future__ import annotations

import sys
from typing import Any

import click

from orchestr8.applications.followers import VOLUME_ANNOTATIONS, derived_template
from orchestr8.applications.objects import annotations_of
from orchestr8.cli.access.dashboard import link_line
from orchestr8.cli.applications.expose import service_for
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.containers.exec import attach_to
from orchestr8.cli.objects.create.derived_pods import as_typed, from_option, read_source
from orchestr8.cli.objects.create.new_objects import create_object, with_overrides
from orchestr8.cli.objects.workloads.pods import wait_exit_code, wait_started
from orchestr8.cli.options.arguments import parse_map, parse_pairs
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.dashboard_pages import is_human_readable
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import JSON_PATCH, MERGE, STRATEGIC
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.util.dashboard_urls import object_page
from orchestr8.util.terminal_text import program_output

Document = dict[str, Any]
_OVERRIDES = {"merge": MERGE, "strategic": STRATEGIC, "json": JSON_PATCH}
_EXIT_TIMEOUT_SECONDS = 60


@click.command(
    epilog="""\b
Examples:
  # Create a pod and a Service
  orchestr8 run web --image=nginx --port=80 --expose
  # Open a shell in a temporary pod
  orchestr8 run -it --rm shell --image=busybox -- sh
  # Run a command once and print its output
  orchestr8 run sum --image=busybox --restart=Never --attach -- expr 1 + 1
  # Run a command with the image and variables of an application
  orchestr8 run -it --rm shell --from deploy/shop --command -- sh
"""
)
@click.argument("name")
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[-- ARGUMENT...]")
@click.option("--image", metavar="IMAGE", help="Image of the container.")
@from_option
@click.option(
    "--command", "is_command", is_flag=True, help="Use the arguments as the container's command instead of its args."
)
@click.option("--env", multiple=True, metavar="NAME=VALUE", help="Environment variable of the container.")
@click.option("-l", "--labels", metavar="LABELS", help="Labels of the pod; default: run=NAME.")
@click.option("--annotations", multiple=True, metavar="NAME=VALUE", help="Annotation of the pod.")
@click.option("--port", type=int, help="Port on which the container listens.")
@click.option("--expose", is_flag=True, help="Also create a Service for this port.")
@click.option(
    "--restart", type=click.Choice(("Always", "OnFailure", "Never")), help="Default: Always, or Never with --from."
)
@click.option(
    "--image-pull-policy", type=click.Choice(("Always", "IfNotPresent", "Never")), help="When to pull the image."
)
@click.option("--privileged", is_flag=True, help="Give the container all privileges on its node.")
@click.option(
    "-i", "--stdin", "with_stdin", is_flag=True, help="Pass standard input to the container, and attach to it."
)
@click.option("-t", "--tty", is_flag=True, help="Allocate a terminal.")
@click.option(
    "--attach/--no-attach", default=None, help="Wait for the container to start and print its output; implied by -i."
)
@click.option("--leave-stdin-open", is_flag=True, help="Keep standard input open after the first client detaches.")
@click.option("--rm", "is_removed", is_flag=True, help="Delete the pod after it exits.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the output of the container.")
@click.option(
    "--pod-running-timeout",
    default="5m",
    show_default=True,
    metavar="TIME",
    help="How long to wait for the pod to start.",
)
@click.option("--overrides", metavar="JSON", help="Inline JSON to merge into the generated pod.")
@click.option(
    "--override-type", type=click.Choice(tuple(_OVERRIDES)), default="merge", help="Type of the patch in --overrides."
)
@click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
@with_change_options
@with_cluster
def run(
    cluster: Cluster,
    sender: ChangeSender,
    name: str,
    attach: bool | None,
    is_removed: bool,
    quiet: bool,
    expose: bool,
    overrides: str | None,
    override_type: str,
    save_config: bool,
    pod_running_timeout: str,
    source: str | None,
    **options: Any,
) -> None:
    """Run an image in a single pod."""
    should_attach = options["with_stdin"] if attach is None else attach
    if options["tty"] and not options["with_stdin"]:
        raise BadRequest("-t requires -i")
    if is_removed and not should_attach:
        raise BadRequest("--rm requires --attach or -i")
    if expose and options["port"] is None:
        raise BadRequest("--expose requires --port")
    if should_attach and sender.is_dry:
        raise BadRequest("--dry-run cannot be combined with --attach or -i")
    deployment = read_source(cluster, source, has_image=options["image"] is not None)
    options |= {field: as_typed(cluster, source, options[field]) for field in ("words", "env")}
    pod = with_overrides(pod_for(name, deployment, **options), overrides, _OVERRIDES[override_type])
    wait_seconds = duration_seconds(pod_running_timeout)
    pod = create_object(cluster, sender, pod, None if should_attach else "created", is_applied=save_config)
    if expose:
        service = service_for(pod)
        if not options["labels"]:
            del service["metadata"]["labels"]
        create_object(cluster, sender, service)
    if not should_attach:
        if sys.stdout.isatty() and not quiet and is_human_readable(click.get_current_context()):
            echo(f"\n{link_line(cluster, *object_page('Pod', cluster.namespace, pod['metadata']['name']))}")
        return
    item = ResourceRef(cluster.find("pods"), pod["metadata"]["name"])
    try:
        code = _attach_and_wait(
            cluster, pod, options["with_stdin"], options["tty"], wait_seconds, options["leave_stdin_open"]
        )
    finally:
        if is_removed:
            cluster.api.request("DELETE", cluster.path(item))
            if not quiet:
                echo(f'pod "{item.name}" deleted from {cluster.namespace} namespace')
    raise SystemExit(code)


def pod_for(name: str, deployment: Document | None, **options: Any) -> Document:
    """Build the pod from the options of `run`, and the Deployment that --from names."""
    spec: Document = {"containers": [{"name": name, "image": options["image"]}], "dnsPolicy": "ClusterFirst"}
    annotations: dict[str, str] = {}
    if deployment is not None:
        template = derived_template(deployment, name)
        spec |= template["spec"]
        annotations = {key: text for key, text in annotations_of(template).items() if key in VOLUME_ANNOTATIONS}
    container = spec["containers"][0]
    if options["words"]:
        container["command" if options["is_command"] else "args"] = list(options["words"])
    if env := parse_pairs(options["env"]):
        inherited = [each for each in container.get("env", ()) if each["name"] not in env]
        container["env"] = [*inherited, *({"name": variable, "value": value} for variable, value in env.items())]
    if options["port"] is not None:
        container["ports"] = [{"containerPort": options["port"]}]
    if options["image_pull_policy"]:
        container["imagePullPolicy"] = options["image_pull_policy"]
    if options["privileged"]:
        container["securityContext"] = {"privileged": True}
    if options["with_stdin"]:
        container |= {"stdin": True, **({} if options["leave_stdin_open"] else {"stdinOnce": True})}
    if options["tty"]:
        container["tty"] = True
    metadata = {"name": name, "labels": parse_map(options["labels"]) or {"run": name}}
    if annotations := annotations | parse_pairs(options["annotations"]):
        metadata["annotations"] = annotations
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": spec | {"restartPolicy": options["restart"] or ("Never" if deployment else "Always")},
    }


def _attach_and_wait(
    cluster: Cluster, pod: Document, with_stdin: bool, tty: bool, wait_seconds: float, leaves_open: bool
) -> int:
    """Attach to the container until it exits. Return its exit code, or 0 if it restarts or keeps running."""
    name, container = pod["metadata"]["name"], pod["spec"]["containers"][0]["name"]
    pod, terminated = wait_started(cluster, name, container, wait_seconds)
    if terminated is not None or not with_stdin:
        _print_log(cluster, name, container)
    else:
        try:
            attach_to(cluster, pod, container, with_stdin=with_stdin, tty=tty)
        except Orchestr8Error:  # the container has exited in the meantime
            _print_log(cluster, name, container)
    if leaves_open or pod["spec"]["restartPolicy"] == "Always":
        return 0
    return wait_exit_code(cluster, name, container, _EXIT_TIMEOUT_SECONDS)


def _print_log(cluster: Cluster, name: str, container: str) -> None:
    path = cluster.path(ResourceRef(cluster.find("pods"), name), "log")
    out = program_output(sys.stdout)
    for chunk in cluster.api.stream(with_query(path, {"follow": True, "container": container})):
        out.write(chunk)
        out.flush()
