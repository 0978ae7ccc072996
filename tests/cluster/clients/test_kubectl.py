"""Tests of each kubectl command against the cluster."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.clients.objects import (
    AT_TERMINAL,
    IMAGE,
    NO_IMAGE,
    OTHER_IMAGE,
    RELEASE,
    ROOT_CA,
    WAIT,
    Object,
    config_map,
    deployment,
    pod,
    service,
)
from tests.cluster.clients.programs import Program, kubeconfig_of


def _apply(kubectl: Program, *objects: Object, words: tuple[str, ...] = ()) -> str:
    text = "\n---\n".join(json.dumps(obj) for obj in objects)
    return kubectl("apply", *words, "-f", "-", stdin=text).stdout


def _get(kubectl: Program, *words: str) -> Object:
    result: Object = json.loads(kubectl.out("get", *words, "-o", "json"))
    return result


def _until(kubectl: Program, words: tuple[str, ...], expected: str) -> None:
    kubectl.until(words, expected.__eq__)


def _rolled_out(kubectl: Program, *objects: Object) -> None:
    _apply(kubectl, *objects)
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")


# -- apply, diff, create, replace ---------------------------------------------------------------------------


def test_kubectl_apply_creates_then_skips_then_updates(kubectl: Program) -> None:
    assert "deployment.apps/web created" in _apply(kubectl, deployment(), service())
    assert "deployment.apps/web unchanged" in _apply(kubectl, deployment(), service())
    output = _apply(kubectl, deployment(replicas=1), service())
    assert "deployment.apps/web configured" in output and "service/web unchanged" in output


def test_apply_removes_fields_dropped_from_the_file(kubectl: Program) -> None:
    _apply(kubectl, config_map("c", a="1", b="2"))
    _apply(kubectl, config_map("c", a="1"))
    assert kubectl.out("get", "cm", "c", "-o", "jsonpath={.data}") == '{"a":"1"}'


def test_apply_as_a_dry_run_on_the_server_changes_nothing(kubectl: Program) -> None:
    assert "created (server dry run)" in _apply(kubectl, deployment(), words=("--dry-run=server",))
    kubectl("get", "deployment", "web", code=1)


@pytest.mark.conformance("Kubectl, diff Deployment")
def test_diff_shows_what_apply_would_change(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=1))
    assert kubectl("diff", "-f", "-", stdin=json.dumps(deployment(replicas=1))).stdout == ""
    output = kubectl("diff", "-f", "-", stdin=json.dumps(deployment(replicas=3)), code=1).stdout
    assert "-  replicas: 1" in output and "+  replicas: 3" in output


def test_create_and_replace_from_a_file(kubectl: Program) -> None:
    kubectl("create", "-f", "-", stdin=json.dumps(service()))
    output = kubectl("create", "-f", "-", stdin=json.dumps(service()), code=1).stderr
    assert 'Error from server (AlreadyExists): error when creating "STDIN": services "web" already exists' in output
    before = _get(kubectl, "service", "web")
    changed = service()
    changed["metadata"]["labels"] = {"tier": "front"}
    kubectl("replace", "-f", "-", stdin=json.dumps(changed))
    after = _get(kubectl, "service", "web")
    assert after["spec"]["clusterIP"] == before["spec"]["clusterIP"] != ""
    assert after["metadata"]["labels"] == {"tier": "front"}


def test_misspelt_field_is_rejected_with_its_path(kubectl: Program) -> None:
    wrong = deployment()
    wrong["spec"]["template"]["spec"]["containers"][0]["imagee"] = "x"
    output = kubectl("apply", "-f", "-", stdin=json.dumps(wrong), code=1).stderr
    assert 'unknown field "spec.template.spec.containers[0].imagee"' in output


def test_validate_warn_and_ignore_accept_a_misspelt_field(kubectl: Program) -> None:
    wrong = config_map("c", a="1")
    wrong["metadata"]["label"] = {"a": "b"}
    result = kubectl("apply", "--validate=warn", "-f", "-", stdin=json.dumps(wrong))
    assert 'Warning: unknown field "metadata.label"' in result.stderr and "configmap/c created" in result.stdout
    kubectl("delete", "cm", "c")
    result = kubectl("apply", "--validate=ignore", "-f", "-", stdin=json.dumps(wrong))
    assert result.stderr == "" and "configmap/c created" in result.stdout


def test_kubectl_reports_the_path_of_a_wrongly_typed_field(kubectl: Program) -> None:
    wrong = deployment()
    wrong["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": "http"}]
    output = kubectl("create", "-f", "-", stdin=json.dumps(wrong), code=1).stderr
    assert "spec.template.spec.containers[0].ports[0].containerPort" in output


def test_invalid_object_is_rejected_with_every_error(kubectl: Program) -> None:
    wrong = deployment()
    wrong["spec"]["replicas"] = -1
    wrong["spec"]["template"]["metadata"]["labels"] = {"app": "other"}
    output = kubectl("apply", "-f", "-", stdin=json.dumps(wrong), code=1).stderr
    assert "spec.replicas" in output and "spec.template.metadata.labels" in output


def test_a_field_without_effect_is_named_in_a_warning(kubectl: Program) -> None:
    output = kubectl(
        "apply", "-f", "-", stdin=json.dumps(pod("p", schedulerName="other", schedulingGroup={"podGroupName": "a"}))
    ).stderr
    assert "Warning: spec." in output


# -- get ----------------------------------------------------------------------------------------------------


def test_kubectl_get_in_every_output_format(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(), service())
    assert kubectl.out("get", "pods").splitlines()[0].split() == ["NAME", "READY", "STATUS", "RESTARTS", "AGE"]
    wide = kubectl.out("get", "pods", "-o", "wide").splitlines()
    assert wide[0].split()[5:7] == ["IP", "NODE"] and all(line.split()[1:3] == ["1/1", "Running"] for line in wide[1:])
    assert kubectl.out("get", "deploy", "-o", "wide").split()[5:8] == ["CONTAINERS", "IMAGES", "SELECTOR"]
    assert kubectl.out("get", "svc", "-o", "wide").splitlines()[1].split()[1] == "ClusterIP"
    assert {"INTERNAL-IP", "OS-IMAGE", "CONTAINER-RUNTIME"} <= set(kubectl.out("get", "nodes", "-o", "wide").split())
    assert kubectl.out("get", "deploy", "-o", "name") == "deployment.apps/web"
    assert "kind: Deployment" in kubectl.out("get", "deploy", "web", "-o", "yaml")
    assert kubectl.out("get", "deploy", "web", "-o", "jsonpath={.spec.replicas}") == "2"
    assert len(kubectl.out("get", "pods", "-l", "app=web", "--no-headers").splitlines()) == 2
    assert kubectl("get", "pods", "-l", "app!=web").stderr.startswith("No resources found")
    nodes = {line.split()[6] for line in wide[1:]}
    for node in nodes:
        named = kubectl.out("get", "pods", "--field-selector", f"spec.nodeName={node}", "-o", "name").splitlines()
        assert len(named) == sum(line.split()[6] == node for line in wide[1:])
    every = kubectl.out("get", "all")
    assert all(f"{kind}/web" in every for kind in ("pod", "service", "deployment.apps", "replicaset.apps"))
    assert "web" in kubectl.out("get", "pods", "-A", "--sort-by=.metadata.name")
    assert kubectl.out("get", "deploy", "--no-headers", "-o", "custom-columns=A:.metadata.name,B:.kind").split() == [
        "web",
        "Deployment",
    ]
    assert kubectl.out("get", "po", "--show-labels").count("app=web,pod-template-hash=") == 2


def test_selector_on_an_unknown_field_is_rejected(kubectl: Program) -> None:
    output = kubectl("get", "pods", "--field-selector", "spec.nonsense=1", code=1).stderr
    assert "field label not supported: spec.nonsense" in output


def test_get_of_a_missing_object(kubectl: Program) -> None:
    assert 'Error from server (NotFound): pods "none" not found' in kubectl("get", "pod", "none", code=1).stderr


def test_paginated_get_returns_each_object_once(kubectl: Program) -> None:
    _apply(kubectl, *(config_map(f"c{index}") for index in range(7)))
    names = kubectl.out("get", "cm", "--chunk-size=2", "-o", "name").splitlines()
    assert names == [*(f"configmap/c{index}" for index in range(7)), ROOT_CA]


def test_kubectl_get_watch_streams_changes(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=0))
    with kubectl.running("get", "deployment", "web", "-w") as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline().split()[:2] == ["NAME", "READY"]
        assert watch.stdout.readline().split()[:2] == ["web", "0/0"]
        kubectl("scale", "deployment/web", "--replicas=1")
        while watch.stdout.readline().split()[1] != "1/1":
            pass


def test_describe_pods_deployments_services_and_nodes(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(), service())
    kubectl.until(("describe", "deployment", "web"), lambda output: "Scaled up replica set" in output)
    name = kubectl.out("get", "pods", "-o", "name").splitlines()[0]
    started = ("get", "events", "--field-selector", f"reason=Started,involvedObject.name={name.removeprefix('pod/')}")
    _until(kubectl, (*started, "-o", "jsonpath={.items[*].message}"), "Started container main")
    described = kubectl.out("describe", name)
    assert "Controlled By:  ReplicaSet/web-" in described and "Started container main" in described
    assert "Endpoints:" in kubectl.out("describe", "service", "web")
    node = kubectl.out("get", "nodes", "-o", "name").splitlines()[0].removeprefix("node/")
    assert "Allocatable:" in kubectl.out("describe", "node", node)


# -- changing -----------------------------------------------------------------------------------------------


@pytest.mark.program("kubectl", "ran its main job", "scales a Deployment, rolls it out and rolls it back")
def test_scale_and_rollout_through_several_revisions(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment())
    kubectl("scale", "deployment/web", "--replicas=3")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    kubectl("set", "image", "deployment/web", f"main={OTHER_IMAGE}")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    history = kubectl.out("rollout", "history", "deployment/web").splitlines()
    assert [line.split()[0] for line in history[2:]] == ["1", "2"]
    assert OTHER_IMAGE in kubectl.out("rollout", "history", "deployment/web", "--revision=2")
    kubectl("rollout", "undo", "deployment/web", "--to-revision=1")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    assert [line.split()[0] for line in kubectl.out("rollout", "history", "deployment/web").splitlines()[2:]] == [
        "2",
        "3",
    ]
    image = "jsonpath={.spec.template.spec.containers[0].image}"
    assert kubectl.out("get", "deployment", "web", "-o", image) == IMAGE
    before = set(kubectl.out("get", "pods", "-o", "name").split())
    kubectl("rollout", "restart", "deployment/web")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    for name in before:  # some may still be terminating
        kubectl("wait", "--for=delete", name, "--timeout=30s")
    assert len(kubectl.out("get", "pods", "-o", "name").split()) == 3


def test_stuck_rollout_keeps_old_pods_and_can_be_undone(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(replicas=1))
    before = kubectl.out("get", "pods", "-o", "name")
    kubectl("set", "image", "deployment/web", f"main={NO_IMAGE}")
    with kubectl.running("rollout", "status", "deployment/web", "--timeout=30s") as status:
        assert status.stdout is not None
        assert any("1 old replicas are pending termination" in line for line in status.stdout)
    assert "timed out" in kubectl("rollout", "status", "deployment/web", "--timeout=2s", code=1).stderr
    failing = ("get", "pods", "-l", "app=web", "--no-headers")
    kubectl.until(failing, lambda text: "ErrImagePull" in text or "ImagePullBackOff" in text)
    assert before in kubectl.out("get", "pods", "--field-selector=status.phase=Running", "-o", "name").splitlines()
    kubectl("rollout", "undo", "deployment/web")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    _until(kubectl, ("get", "pods", "-o", "name"), before)


def test_changes_wait_while_a_rollout_is_paused(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(replicas=1))
    kubectl("rollout", "pause", "deployment/web")
    kubectl("set", "image", "deployment/web", f"main={OTHER_IMAGE}")
    kubectl("set", "env", "deployment/web", "A=1")
    observed = "jsonpath={.metadata.generation} {.status.observedGeneration} {.status.updatedReplicas}"
    _until(kubectl, ("get", "deployment", "web", "-o", observed), "4 4")
    assert len(kubectl.out("get", "replicasets", "-o", "name").splitlines()) == 1
    kubectl("rollout", "resume", "deployment/web")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    assert len(kubectl.out("get", "replicasets", "-o", "name").splitlines()) == 2, "both changes must form one revision"


def test_scale_with_stale_current_replicas_fails(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=1))
    kubectl("scale", "deployment/web", "--replicas=0", "--current-replicas=7", code=1)


def test_edit_saves_the_edited_object(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=1))
    editor = kubectl.home / "editor"
    editor.write_text("#!/bin/sh\nsed -i 's/replicas: 1/replicas: 0/' \"$1\"\n")
    editor.chmod(0o755)
    kubectl("edit", "deployment", "web", env={"KUBE_EDITOR": str(editor)})
    assert kubectl.out("get", "deployment", "web", "-o", "jsonpath={.spec.replicas}") == "0"


def test_annotations_raise_a_deployments_generation_and_labels_do_not(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=0))
    kubectl("label", "deployment", "web", "tier=front")
    assert "already has a value" in kubectl("label", "deployment", "web", "tier=back", code=1).stderr
    kubectl("label", "deployment", "web", "tier=back", "--overwrite")
    kubectl("annotate", "deployment", "web", "note=hello")
    kubectl("label", "deployment", "web", "tier-")
    result = _get(kubectl, "deployment", "web")
    meta = result["metadata"]
    assert meta["labels"] == {"app": "web"} and meta["annotations"]["note"] == "hello"
    assert meta["generation"] == 2


@pytest.mark.parametrize(
    ("kind", "patch"),
    [
        (
            "strategic",
            '{"spec":{"template":{"spec":{"containers":[{"name":"main","env":[{"name":"A","value":"1"}]}]}}}}',
        ),
        ("merge", '{"spec":{"template":{"metadata":{"annotations":{"a":"1"}}}}}'),
        ("json", '[{"op":"replace","path":"/spec/replicas","value":0}]'),
    ],
)
def test_strategic_merge_and_json_patch(kubectl: Program, kind: str, patch: str) -> None:
    _apply(kubectl, deployment(replicas=1))
    assert "patched" in kubectl.out("patch", "deployment", "web", f"--type={kind}", "-p", patch)
    result = _get(kubectl, "deployment", "web")
    spec = result["spec"]
    container = spec["template"]["spec"]["containers"][0]
    assert container["image"] == IMAGE
    match kind:
        case "strategic":
            assert container["env"] == [{"name": "A", "value": "1"}]
        case "merge":
            assert spec["template"]["metadata"]["annotations"] == {"a": "1"}
        case "json":
            assert spec["replicas"] == 0
    assert result["metadata"]["generation"] == 2


def test_patch_of_a_status_changes_only_the_status(kubectl: Program) -> None:
    _apply(kubectl, pod("p"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    condition = '{"spec":{"nodeName":"x"},"status":{"conditions":[{"type":"example.com/Mine","status":"True"}]}}'
    kubectl("patch", "pod", "p", "--subresource=status", "--type=strategic", "-p", condition)
    result = _get(kubectl, "pod", "p")
    assert result["spec"]["nodeName"] != "x"
    assert "example.com/Mine" in {each["type"] for each in result["status"]["conditions"]}


def test_expose_and_run(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=0))
    kubectl("expose", "deployment", "web", "--port=80", "--type=NodePort")
    assert int(kubectl.out("get", "service", "web", "-o", "jsonpath={.spec.ports[0].nodePort}")) >= 30000
    kubectl("run", "one", f"--image={IMAGE}", "--", "sleep", "1")
    assert kubectl.out("get", "pod", "one", "-o", "jsonpath={.spec.containers[0].image}") == IMAGE


# -- deleting -----------------------------------------------------------------------------------------------


def test_delete_waits_until_the_pod_is_gone(kubectl: Program) -> None:
    _apply(kubectl, pod("p"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    kubectl("delete", "pod", "p", "--wait", "--timeout=30s")
    kubectl("get", "pod", "p", code=1)


def test_force_delete_does_not_wait_for_the_node(kubectl: Program) -> None:
    _apply(kubectl, pod("p", "trap '' TERM; sleep 1000", terminationGracePeriodSeconds=600))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    kubectl("delete", "pod", "p", "--force", "--timeout=20s")
    kubectl("get", "pod", "p", code=1)


@pytest.mark.parametrize("cascade", ["background", "foreground", "orphan"])
def test_delete_with_each_cascade(kubectl: Program, cascade: str) -> None:
    _rolled_out(kubectl, deployment(replicas=1))
    kubectl("delete", "deployment", "web", f"--cascade={cascade}", "--timeout=30s")
    kubectl("get", "deployment", "web", code=1)
    if cascade == "orphan":
        assert kubectl.out("get", "replicaset", "-o", "jsonpath={.items[*].metadata.ownerReferences}") == ""
        assert len(kubectl.out("get", "replicaset", "-o", "name").splitlines()) == 1
        kubectl("delete", "replicaset", "--all", "--timeout=30s")
    _until(kubectl, ("get", "replicaset,pods", "-o", "name"), "")


def test_delete_by_label_and_all(kubectl: Program) -> None:
    for name in ("a", "b", "c"):
        _apply(kubectl, config_map(name))
        kubectl("label", "cm", name, f"n={name}")
    assert "deleted" in kubectl.out("delete", "cm", "-l", "n in (a,b)")
    assert kubectl.out("get", "cm", "-o", "name").splitlines() == ["configmap/c", ROOT_CA]
    kubectl("delete", "cm", "--all")
    _until(kubectl, ("get", "cm", "-o", "name"), ROOT_CA)


def test_finalizer_blocks_deletion_until_removed(kubectl: Program) -> None:
    meta = {"name": "c", "finalizers": ["example.com/hold"]}
    _apply(kubectl, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta})
    kubectl("delete", "cm", "c", "--wait=false")
    assert kubectl.out("get", "cm", "c", "-o", "jsonpath={.metadata.deletionTimestamp}") != ""
    kubectl("patch", "cm", "c", "--type=merge", "-p", '{"metadata":{"finalizers":null}}')
    kubectl("get", "cm", "c", code=1)


def test_system_namespaces_cannot_be_deleted(kubectl: Program) -> None:
    assert "Forbidden" in kubectl("delete", "namespace", "kube-system", code=1).stderr


def test_create_in_a_missing_namespace_fails(kubectl: Program) -> None:
    output = kubectl("create", "-n", "nowhere", "-f", "-", stdin=json.dumps(service()), code=1).stderr
    assert 'namespaces "nowhere" not found' in output


# -- logs, exec ---------------------------------------------------------------------------------------------


@pytest.mark.conformance("Kubectl, logs")
def test_logs_follow_tail_and_previous(kubectl: Program) -> None:
    _apply(kubectl, pod("p", f"echo one; echo two; {WAIT}; echo three; exit 3"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    _until(kubectl, ("logs", "p"), "one\ntwo")
    assert kubectl.out("logs", "p", "--tail=1") == "two"
    assert kubectl.out("logs", "p", "--limit-bytes=1") == "o"
    assert kubectl.out("logs", "p", "--timestamps").splitlines()[0].split()[1] == "one"
    with kubectl.running("logs", "-f", "p") as follow:
        assert follow.stdout is not None
        assert [follow.stdout.readline() for _ in range(2)] == ["one\n", "two\n"]
        kubectl("exec", "p", "--", *RELEASE)
        assert follow.communicate(timeout=30)[0] == "three\n"
        assert follow.returncode == 0
    _until(kubectl, ("get", "pod", "p", "-o", "jsonpath={.status.containerStatuses[0].restartCount}"), "1")
    assert kubectl.out("logs", "--previous", "p") == "one\ntwo\nthree"
    assert "container other is not valid for pod p" in kubectl("logs", "p", "-c", "other", code=1).stderr


@pytest.mark.conformance("Kubectl, logs")
def test_logs_since_time_and_duration(kubectl: Program) -> None:
    _apply(kubectl, pod("p", f"echo one; {WAIT}; echo two; sleep 1000"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    _until(kubectl, ("logs", "p"), "one")
    _until(kubectl, ("logs", "p", "--since=1s"), "")  # so the next line gets a timestamp in a later second
    kubectl("exec", "p", "--", *RELEASE)
    _until(kubectl, ("logs", "p"), "one\ntwo")
    moment = kubectl.out("logs", "p", "--timestamps", "--tail=1").split()[0]
    assert kubectl.out("logs", "p", f"--since-time={moment.partition('.')[0]}Z") == "two"
    assert kubectl.out("logs", "p", "--since=1h") == "one\ntwo"
    _until(kubectl, ("logs", "p", "--since=1s"), "")


def test_logs_of_a_deployment_and_of_all_pods_with_a_label(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(script="echo started on $(hostname); sleep 1000"))
    names = {name.removeprefix("pod/") for name in kubectl.out("get", "pods", "-o", "name").split()}
    expected = sorted(f"[pod/{name}/main] started on {name}" for name in names)
    kubectl.until(("logs", "-l", "app=web", "--prefix"), lambda output: sorted(output.splitlines()) == expected)
    assert kubectl.out("logs", "deployment/web").removeprefix("started on ") in names


def test_logs_of_a_container_that_has_not_started(kubectl: Program) -> None:
    _apply(kubectl, pod("p", image=NO_IMAGE))
    _until(kubectl, ("get", "pod", "p", "-o", "jsonpath={.status.phase}"), "Pending")
    assert "BadRequest" in kubectl("logs", "p", code=1).stderr


@pytest.mark.conformance("Pods, remote command execution over websocket")
@pytest.mark.program("kubectl", "ran its main job", "runs a command in a pod")
def test_exec_passes_output_input_and_exit_code(kubectl: Program) -> None:
    _apply(kubectl, pod("p"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    done = kubectl("exec", "p", "--", "sh", "-c", "echo out; echo err >&2; exit 3", code=3)
    assert done.stdout == "out\n" and done.stderr.startswith("err\n")
    assert kubectl("exec", "p", "--", "sh", "-c", "true").stdout == ""
    assert kubectl("exec", "-i", "p", "--", "cat", stdin="some text\n" * 10_000).stdout == "some text\n" * 10_000


def test_exec_with_a_terminal(kubectl: Program) -> None:
    _apply(kubectl, pod("p"))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    with kubectl.at_terminal("exec", "-it", "p", "--", "sh", "-c", AT_TERMINAL) as terminal:
        terminal.shows("24 80")
        terminal.type("word\r")
        terminal.shows("<word>")
        terminal.resize(50, 132)
        terminal.shows("50 132")
        terminal.type("\x03")  # goes to the remote program and does not signal kubectl
        terminal.shows("interrupted")
        assert terminal.ends() == 7


def test_exec_in_a_pod_that_has_no_node(kubectl: Program) -> None:
    _apply(kubectl, pod("p", nodeSelector={"none": "such"}))
    output = kubectl("exec", "p", "--", "true", code=1).stderr
    assert "pod p does not have a host assigned" in output


# -- nodes, waiting, events ---------------------------------------------------------------------------------


def test_cordon_drain_and_uncordon(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(replicas=4))
    node = kubectl.out("get", "pods", "-o", "jsonpath={.items[0].spec.nodeName}")
    try:
        kubectl("cordon", node)
        assert "SchedulingDisabled" in kubectl.out("get", "node", node)
        kubectl("drain", node, "--ignore-daemonsets", "--force", "--pod-selector=app=web", "--timeout=60s")
        kubectl("rollout", "status", "deployment/web", "--timeout=30s")
        # The Deployment's status may still describe the evicted pods, whose replacements then have no node yet.
        nodes = ("get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}")
        kubectl.until(nodes, lambda output: len(output.split()) == 4 and node not in output.split())
    finally:
        kubectl("uncordon", node)
    assert "SchedulingDisabled" not in kubectl.out("get", "node", node)


def test_drain_waits_until_the_pods_are_gone(kubectl: Program) -> None:
    slowly = "trap 'sleep 1; exit 0' TERM; while true; do sleep 0.1; done"
    _apply(kubectl, pod("p", slowly, terminationGracePeriodSeconds=20))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=30s")
    node = kubectl.out("get", "pod", "p", "-o", "jsonpath={.spec.nodeName}")
    try:
        output = kubectl("drain", node, "--pod-selector=app=p", "--timeout=60s", code=1).stderr
        assert "cannot delete" in output and "declare no controller (use --force to override)" in output
        assert "pod/p evicted" in kubectl.out("drain", node, "--force", "--pod-selector=app=p", "--timeout=60s")
        kubectl("get", "pod", "p", code=1)
    finally:
        kubectl("uncordon", node)


def test_taint_and_untaint(kubectl: Program) -> None:
    node = kubectl.out("get", "nodes", "-o", "jsonpath={.items[0].metadata.name}")
    kubectl("taint", "node", node, "example.com/k=v:PreferNoSchedule")
    kubectl("taint", "node", node, "example.com/k-")


def test_wait_for_condition_jsonpath_and_deletion(kubectl: Program) -> None:
    _apply(kubectl, deployment(replicas=1))
    kubectl("wait", "--for=condition=Available", "deployment/web", "--timeout=30s")
    kubectl("wait", "--for=jsonpath={.status.readyReplicas}=1", "deployment/web", "--timeout=30s")
    kubectl("delete", "deployment", "web", "--wait=false")
    kubectl("wait", "--for=delete", "deployment/web", "--timeout=30s")
    output = kubectl("wait", "--for=condition=Ready", "pod/none", "--timeout=1s", code=1).stderr
    assert "not found" in output


def test_events_report_a_rollout(kubectl: Program) -> None:
    _rolled_out(kubectl, deployment(replicas=1))
    # Events are written later, in batches, so the pod may be ready before they appear.
    kubectl.until(("events",), lambda output: "Scaled up replica set" in output)
    of_replica_sets = ("get", "events", "--field-selector", "involvedObject.kind=ReplicaSet")
    kubectl.until(of_replica_sets, lambda output: "SuccessfulCreate" in output)


# -- auth, discovery ----------------------------------------------------------------------------------------


def test_auth_whoami_and_can_i(kubectl: Program, viewer_kubeconfig: Path) -> None:
    assert "kubernetes-admin" in kubectl.out("auth", "whoami")
    assert kubectl.out("auth", "can-i", "delete", "pods") == "yes"
    assert "*.*" in kubectl.out("auth", "can-i", "--list")
    viewer = replace(kubectl, kubeconfig=kubeconfig_of(viewer_kubeconfig, kubectl.namespace, kubectl.home / "viewer"))
    assert "orchestr8:viewers" in viewer.out("auth", "whoami")
    assert viewer("auth", "can-i", "delete", "pods", code=1).stdout.startswith("no - pods is forbidden")
    assert viewer.out("auth", "can-i", "list", "pods") == "yes"
    viewer("get", "pods,deployments,services")
    assert "Forbidden" in viewer("get", "secrets", code=1).stderr
    assert "Forbidden" in viewer("create", "-f", "-", stdin=json.dumps(service()), code=1).stderr


def test_invalid_token_is_unauthorized(kubectl: Program) -> None:
    server = kubectl.out("config", "view", "-o", "jsonpath={.clusters[0].cluster.server}")
    stranger = replace(kubectl, kubeconfig=kubectl.home / "stranger")
    stranger("config", "set-cluster", "c", f"--server={server}", "--insecure-skip-tls-verify")
    stranger("config", "set-credentials", "u", "--token=wrong")
    stranger("config", "set-context", "x", "--cluster=c", "--user=u")
    stranger("config", "use-context", "x")
    assert "You must be logged in" in stranger("get", "pods", code=1).stderr


def test_api_resources_and_versions(kubectl: Program) -> None:
    listed = kubectl.out("api-resources", "--no-headers", "-o", "name").split()
    expected = (
        "pods deployments.apps replicasets.apps services endpointslices.discovery.k8s.io leases.coordination.k8s.io"
    )
    assert set(expected.split()) <= set(listed)
    assert {"v1", "apps/v1", "policy/v1"} <= set(kubectl.out("api-versions").split())
    assert "Server Version: v1." in kubectl.out("version")


def test_explain_kinds_and_nested_fields(kubectl: Program) -> None:
    kinds = "namespace node pod replicaset deployment service endpoints endpointslice configmap secret event lease"
    for kind in [*kinds.split(), "serviceaccount"]:
        output = kubectl.out("explain", kind)
        assert "DESCRIPTION:" in output and "metadata" in output, kind
    assert "containerPort" in kubectl.out("explain", "deployment.spec.template.spec.containers.ports")
