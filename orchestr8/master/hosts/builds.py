"""Serve /orchestr8/v1/builds/NAMESPACE, the part of master/hosts/images.py that is safe for a namespace's editors.

    GET nodes                                       {nodes: [name], items: [Node]}  what choosing a node needs
    GET key                                         {key}  for the names of images with build arguments
    GET states                                      {name: state}
    GET loadedimages, loadedimages/NAME             the images that the namespace may use
    PATCH, DELETE loadedimages/NAME                 mark a private image as requested, or remove it
    PUT blobs/DIGEST?node=N&size=S&offset=O         a part of a build context
    POST builds?node=N&image=I&architecture=A       BuildParams -> lines of BuildEvent; creates the LoadedImage

The master creates the image from the node's answer. A user who could write one could name any blob in the cluster.
"""

from __future__ import annotations

import functools

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import PAUSE_IMAGE, BuildParams, BuildResult
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest, Forbidden, NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, StreamResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.builds import ownership
from orchestr8.master.builds.permission import (
    check_image_name,
    check_may_build,
    check_untrusted_build,
    naming_key,
    to_build,
)
from orchestr8.master.hosts.images import image_states, put_blob, ready_nodes, relay_build
from orchestr8.master.state.concealment import wait_for_key


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    if not call.rest or syntax.label(call.rest[0]):
        raise NotFound(NO_SUCH_RESOURCE)
    (namespace, *rest), method, view = call.rest, call.request.method, deps.store.view()
    call.require(to_build(namespace))
    match method, rest:
        case "GET", ["nodes"]:
            return json_response({"nodes": ready_nodes(deps), "items": list(map(_for_placement, view.list(Node)))})
        case "GET", ["key"]:
            await wait_for_key(deps.store)
            return json_response({"key": naming_key(deps.store.view(), namespace)})
        case "GET", ["states"]:
            return json_response(image_states(view, ownership.usable_images(view, namespace)))
        case "GET", ["loadedimages"]:
            items = list(map(codec.to_builtins, ownership.usable_images(view, namespace)))
            return json_response({"apiVersion": "v1", "kind": "List", "items": items})
        case "GET" | "PATCH" | "DELETE", ["loadedimages", name]:
            return await _answer_for_image(deps, method, namespace, name)
        case "PUT", ["blobs", digest]:
            check_may_build(call.identity, view, namespace)
            check_untrusted_build(view, namespace, call.request.query.text("node"))
            return await put_blob(deps, call.request, digest, namespace)
        case "POST", ["builds"]:
            return await _build(deps, call, namespace)
    raise NotFound(NO_SUCH_RESOURCE)


async def _answer_for_image(deps: ApiDeps, method: str, namespace: str, name: str) -> AnyResponse:
    await deps.store.read_barrier()
    images = ownership.usable_images(deps.store.view(), namespace)
    if (image := next((each for each in images if each.metadata.name == name), None)) is None:
        raise NotFound(f"loaded image {name[:253]} not found: see `orchestr8 image list`")
    if method == "DELETE":
        if image.namespaces is None:
            raise Forbidden(f"image {image.spec.names[0]} is shared, so only an administrator may remove it")
        await ownership.give_up_image(deps, image, namespace)
    elif method == "PATCH" and image.spec.names[0].startswith(f"localhost/{namespace}/"):
        await ownership.mark_requested(deps, image)
    return json_response(codec.to_builtins(image))


async def _build(deps: ApiDeps, call: Call, namespace: str) -> AnyResponse:
    node, name, architecture = map(call.request.query.text, ("node", "image", "architecture"))
    params = replace(call.request.json(BuildParams), namespace=namespace, is_untrusted=True)
    check_image_name(name, namespace)
    await deps.store.read_barrier()
    view = deps.store.view()
    check_may_build(call.identity, view, namespace)
    check_untrusted_build(view, namespace, node)
    pod = next((each for each in view.list(Pod, namespace) if each.metadata.uid == params.pod_uid), None)
    if pod is None or pod.spec.host_users is not False or pod.spec.containers[0].image != PAUSE_IMAGE:
        raise BadRequest(f"podUid must name a build pod in namespace {namespace} that has hostUsers: false")

    async def record(result: BuildResult) -> str:
        check_untrusted_build(deps.store.view(), namespace, node)  # other builds may have finished meanwhile
        return await ownership.record_image(deps, namespace, name, result, node=node, architecture=architecture)

    stream = StreamResponse(functools.partial(relay_build, deps, node, params, record=record))
    return call.stream(stream, to_build(namespace))


def _for_placement(node: Node) -> Document:
    """Return only what applications/build_placement.py and the build pod need, because editors may not read Nodes."""
    labels = {key: value for key, value in node.metadata.labels.items() if key == ARCHITECTURE_LABEL}
    return {
        "metadata": {"name": node.metadata.name, "labels": labels},
        "spec": {"unschedulable": node.spec.unschedulable, "taints": [{} for _ in node.spec.taints]},
        "status": {
            "allocatable": {key: node.status.allocatable.get(key, "0") for key in ("cpu", "memory")},
            "conditions": [{"type": "Ready", "status": str(node.is_ready)}],
            "declaredFeatures": node.status.declared_features,
        },
    }
