"""Serve /orchestr8/v1/drains, through which `drain` and the dashboard drain and reboot nodes.

    GET  drains                      whether the leader runs drains, and the drains that the caller may follow
    GET  drains/window               the maintenance window (maintenance.py)
    POST drains   DrainParameters    start the operation and follow it (master/operations/route.py)
    POST drains?dryRun=All           only check the request, and return its warnings and the pods that need an option

The operation's requests are authorized as the caller. Only administrators may reboot hosts. A node may drain itself,
which `leave` does.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.drain import DRAIN_NAMESPACE, DrainParameters
from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import Operation, operation_command
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.access.operation_requests import operation_permission, unfinished_requests
from orchestr8.master.apiserver.authorization import requesting_node
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.drain import hosts
from orchestr8.master.drain.hosts import select_node_pods
from orchestr8.master.drain.maintenance import describe_window
from orchestr8.master.drain.reboot import check_may_reboot
from orchestr8.master.drain.records import drain_spec, stored_drains
from orchestr8.master.operations.route import start_operation


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    if (call.request.method, call.rest) == ("GET", ["window"]):
        return await describe_window(deps, call)
    if call.request.method not in ("GET", "POST") or call.rest:
        raise NotFound(NO_SUCH_RESOURCE)
    await deps.store.read_barrier()
    if call.request.method == "GET":
        may_list = call.may(operation_permission("get", DRAIN_NAMESPACE))
        found = (each.operation for each in stored_drains(deps.store.view()))
        items = [_describe(each) for each in found if may_list or each.status.requester.user == call.identity.user]
        return json_response({"supported": True, "items": items})  # the command line of 0.3.0 reads "supported"
    own_node = requesting_node(call.identity)
    call.require(Attributes("list", "", "pods", node_selected=own_node))
    options = call.request.json(DrainParameters)
    if options.nodes != (own_node,):
        call.require(Attributes("list", "", "pods"))
    if options.window is not None or len(set(options.nodes)) < len(options.nodes):
        raise BadRequest("a drain cannot name a node twice, and only the leader sets its window")
    masters, view = (await deps.masters.describe())["masters"], deps.store.view()
    if options.reboot:
        check_may_reboot(call.identity, view)
        if others := [each for each in hosts.masters_without_worker(view.list(Node), masters) if each in options.nodes]:
            raise NotFound(f"nothing was changed, because {hosts.manual_reboot_advice(others)}")
    nodes = [_find_node(deps, call, name) for name in options.nodes]

    def check() -> None:
        # Otherwise one node could use up the limit on unfinished drains.
        for each in unfinished_requests(deps.store.view(), DRAIN_NAMESPACE) if own_node else ():
            if each.status.requester.user == call.identity.user:
                raise Conflict(
                    f"node {own_node} is already draining itself with other options: repeat the earlier command, or "
                    f"run on a master: {operation_command('cancel', each.name, each.namespace)}"
                )
        for node in nodes if options.reboot else ():
            if obstacle := hosts.reboot_obstacle(view, node, masters):
                raise Conflict(obstacle)

    if call.request.query.text("dryRun"):
        check()
        warnings = [each for node in nodes if options.reboot for each in hosts.outage_warnings(view, node, masters)]
        warnings += hosts.uncovered_warnings(view.list(Node), masters, options.nodes) if options.reboot else []
        refusals = [select_node_pods(view, name, options.rules, deps.clock.now()).refusal for name in options.nodes]
        return json_response({"warnings": warnings, "refusals": list(filter(None, refusals))})
    return start_operation(deps, call, DRAIN_NAMESPACE, drain_spec(options), check=check)


def _find_node(deps: FeatureDeps, call: Call, name: str) -> Node:
    call.require(Attributes("get", "", "nodes", name=name))
    if (node := deps.store.view().get(Node, "", name)) is None:
        raise NotFound(f'nodes "{name}" not found')
    if not node.spec.unschedulable:
        call.require(Attributes("patch", "", "nodes", name=name))
    return node


def _describe(operation: Operation) -> dict[str, Any]:
    return {"name": operation.name, "parameters": operation.spec.parameters, "isFinished": operation.is_finished}
