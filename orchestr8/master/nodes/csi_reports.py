"""Turn a node's report of its CSI drivers and volumes into its CSINode, topology labels and ``volumesInUse``. Pure."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.csi import CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources, check_node
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.errors import Unavailable
from orchestr8.master.nodes.registration import may_set_label
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.volume_rules.csi_volumes import bound_csi_volumes, may_start_containers
from orchestr8.rpc.methods.csi import CsiReport, CsiReportResult, DriverReport
from orchestr8.store.view import View

_NODE_IDS = "csi.volume.kubernetes.io/nodeid"  # node annotation that predates CSINode; some drivers still read it
_INT32_MAX = 2**31 - 1
_LABELS_MAX = 1_000


def decide_report(view: View, node_name: str, report: CsiReport) -> tuple[CsiReportResult, TransactionStep | None]:
    """Return the response and the writes for a report. Raises Unavailable until the node's objects exist."""
    node, csi_node = view.get(Node, "", node_name), view.get(CSINode, "", node_name)
    if node is None or csi_node is None:
        raise Unavailable(f"node {node_name} has no CSINode yet")
    labels, entries, rejected = dict(node.metadata.labels), list[CSINodeDriver](), dict[str, str]()
    for name, driver in sorted({each.name: each for each in report.drivers}.items()):
        if problem := _registration_problem(driver, labels):
            rejected[name] = problem
        else:
            labels |= driver.topology
            entries.append(_entry(driver))
    annotations = {key: value for key, value in node.metadata.annotations.items() if key != _NODE_IDS}
    if entries:
        annotations[_NODE_IDS] = msgspec.json.encode({each.name: each.node_id for each in entries}).decode()
    in_use = _volumes_in_use(view, node, report)
    new_node = change(
        with_metadata(node, labels=labels, annotations=annotations), status=change(node.status, volumes_in_use=in_use)
    )
    new_csi_node = change(csi_node, spec=CSINodeSpec(drivers=tuple(entries)))
    changed = [new for old, new in ((node, new_node), (csi_node, new_csi_node)) if new != old]
    step = TransactionStep(tuple(map(unchanged, changed)), tuple(map(put, changed))) if changed else None
    return CsiReportResult(in_use, rejected), step


def _volumes_in_use(view: View, node: Node, report: CsiReport) -> tuple[str, ...]:
    """Keep the volumes that live pods need, because a delayed report may be older than their grants."""
    pods = filter(may_start_containers, view.pods_on(node.metadata.name))
    needed = {bound.source.unique_name for pod in pods for bound in bound_csi_volumes(view, pod)}
    return tuple(sorted(needed.intersection(node.status.volumes_in_use).union(report.volumes)))


def _entry(driver: DriverReport) -> CSINodeDriver:
    limit = VolumeNodeResources(count=min(driver.max_volumes, _INT32_MAX)) if driver.max_volumes > 0 else None
    return CSINodeDriver(
        name=driver.name, node_id=driver.node_id, topology_keys=tuple(sorted(driver.topology)), allocatable=limit
    )


def _registration_problem(driver: DriverReport, labels: Mapping[str, str]) -> str:
    errors = FieldErrors()
    check_node(errors, CSINode(spec=CSINodeSpec(drivers=(_entry(driver),))))
    for cause in errors.causes:
        return f"{cause.field.rpartition('.')[2]}: {cause.message}"
    for key, value in driver.topology.items():
        if labels.get(key, value) != value:
            return f"its topology has {key}={value}, but the node has the label {key}={labels[key]}: remove the label"
        if problem := syntax.label_value(value):
            return f"its topology value {value!r} is not a valid label: {problem}"
        if key not in labels and (not may_set_label(key) or len(labels) >= _LABELS_MAX):
            return f"the node may not set the label {key}={value} on itself: add it with `orchestr8 label node`"
    return ""
