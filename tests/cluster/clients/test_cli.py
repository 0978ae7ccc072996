"""Tests of each command of our CLI, compared with kubectl where the two must agree."""

from __future__ import annotations

import base64
import datetime as dt
import json
import re
import signal
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from orchestr8.pki import ca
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

LAST_APPLIED = r"jsonpath={.metadata.annotations.kubectl\.kubernetes\.io/last-applied-configuration}"


def _text(*objects: Object) -> str:
    return "\n---\n".join(json.dumps(obj) for obj in objects)


def _apply(program: Program, *objects: Object, words: tuple[str, ...] = ()) -> str:
    return program("apply", *words, "-f", "-", stdin=_text(*objects)).stdout


def _runs(kubectl: Program, obj: Object) -> None:
    _apply(kubectl, obj)
    kubectl("wait", "--for=condition=Ready", f"pod/{obj['metadata']['name']}", "--timeout=30s")


def _names(program: Program, kind: str) -> list[str]:
    return program.out("get", kind, "-o", "name").split()


# -- apply ----------------------------------------------------------------------------------------------------


def test_apply_creates_then_skips_then_updates(cli: Program) -> None:
    assert _apply(cli, deployment(replicas=0), service()).split("\n")[:2] == [
        "deployment.apps/web created",
        "service/web created",
    ]
    assert "deployment.apps/web unchanged" in _apply(cli, deployment(replicas=0), service())
    output = _apply(cli, deployment(replicas=1), service())
    assert "deployment.apps/web configured" in output and "service/web unchanged" in output


def test_apply_is_interchangeable_with_kubectl_apply(cli: Program, kubectl: Program) -> None:
    _apply(cli, deployment("ours", replicas=0))
    _apply(kubectl, deployment("theirs", replicas=0))
    own_output, kubectl_output = (
        kubectl.out("get", "deployment", name, "-o", LAST_APPLIED) for name in ("ours", "theirs")
    )
    assert own_output.replace("ours", "theirs") == kubectl_output
    assert "unchanged" in _apply(kubectl, deployment("ours", replicas=0))
    assert "unchanged" in _apply(cli, deployment("theirs", replicas=0))
    assert kubectl("diff", "-f", "-", stdin=_text(deployment("ours", replicas=0))).stdout == ""


def test_apply_removes_fields_that_the_other_client_applied(cli: Program, kubectl: Program) -> None:
    _apply(cli, config_map("c", a="1", b="2"))
    kubectl("patch", "cm", "c", "--type=merge", "-p", '{"data":{"other":"3"}}')
    _apply(kubectl, config_map("c", a="1"))
    assert kubectl.out("get", "cm", "c", "-o", "jsonpath={.data}") == '{"a":"1","other":"3"}'
    _apply(cli, config_map("c", b="4"))
    assert kubectl.out("get", "cm", "c", "-o", "jsonpath={.data}") == '{"b":"4","other":"3"}'


def test_apply_merges_list_items_by_name_like_kubectl(cli: Program, kubectl: Program) -> None:
    manifest = deployment(replicas=0)
    main = manifest["spec"]["template"]["spec"]["containers"][0]
    main["env"] = [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]
    _apply(cli, manifest)
    kubectl("set", "env", "deployment/web", "C=3")
    main["env"] = [{"name": "B", "value": "5"}]
    _apply(cli, manifest)
    env = "jsonpath={range .spec.template.spec.containers[0].env[*]}{.name}={.value} {end}"
    assert sorted(kubectl.out("get", "deployment", "web", "-o", env).split()) == ["B=5", "C=3"]


def test_dry_run_validates_on_the_server_without_writing(cli: Program) -> None:
    assert _apply(cli, deployment(), words=("--dry-run",)) == "deployment.apps/web created (dry run)\n"
    cli("get", "deploy/web", code=3)
    wrong = deployment()
    wrong["spec"]["replicas"] = -1
    assert "spec.replicas" in cli("apply", "--dry-run", "-f", "-", stdin=_text(wrong), code=9).stderr


def test_apply_waits_for_the_rollout(cli: Program) -> None:
    output = _apply(cli, deployment(replicas=2), words=("--wait", "--timeout=40s"))
    assert output.splitlines()[-1] == "deployment web rolled out: 2 of 2 available"
    _apply(cli, deployment("never", image=NO_IMAGE))
    cli.until(("get", "pods", "-l", "app=never"), lambda observed: "Pull" in observed)
    never = cli("apply", "--wait", "--timeout=1s", "-f", "-", stdin=_text(deployment("never", image=NO_IMAGE)), code=7)
    assert "error: deployment never: 0 of 2 new replicas available" in never.stderr
    assert NO_IMAGE in never.stderr and "image load" in never.stderr


def test_unknown_field_rejects_one_object_and_names_file_and_path(cli: Program, tmp_path: Path) -> None:
    wrong = deployment()
    wrong["spec"]["template"]["spec"]["containers"][0]["imagee"] = "x"
    file = tmp_path / "both.yaml"
    file.write_text(_text(wrong, service()))
    result = cli("apply", "-f", str(file), code=9)
    assert 'unknown field "spec.template.spec.containers[0].imagee"' in result.stderr
    assert "both.yaml" in result.stderr
    assert result.stdout == "service/web created\n"


def test_wrongly_typed_field_is_rejected_with_its_path(cli: Program) -> None:
    wrong = deployment()
    wrong["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": "http"}]
    output = cli("apply", "-f", "-", stdin=_text(wrong), code=9).stderr
    assert "spec.template.spec.containers[0].ports[0].containerPort" in output


def test_every_validation_error_is_shown(cli: Program) -> None:
    wrong = deployment()
    wrong["spec"]["replicas"] = -1
    wrong["spec"]["template"]["metadata"]["labels"] = {"app": "other"}
    wrong["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": 70_000}]
    output = cli("apply", "-f", "-", stdin=_text(wrong), code=9).stderr
    for field in (
        "spec.replicas",
        "spec.template.metadata.labels",
        "spec.template.spec.containers[0].ports[0].containerPort",
    ):
        assert field in output


def test_a_field_without_effect_is_named_in_a_warning(cli: Program) -> None:
    result = cli(
        "apply", "-f", "-", stdin=_text(pod("p", schedulerName="other", schedulingGroup={"podGroupName": "a"}))
    )
    assert result.stdout == "pod/p created\n"
    assert re.search(r"^warning: spec\.schedulingGroup", result.stderr, re.MULTILINE), result.stderr


def test_invalid_manifest_reports_its_line_or_unknown_kind(cli: Program, tmp_path: Path) -> None:
    file = tmp_path / "broken.yaml"
    file.write_text("kind: Pod\nmetadata:\n  name: [\n")
    assert re.search(r"broken\.yaml:\d+", cli("apply", "-f", str(file), code=9).stderr)
    file.write_text("apiVersion: example.com/v1\nkind: Nonsense\nmetadata: {name: a}\n")
    assert "does not serve Nonsense in example.com/v1" in cli("apply", "-f", str(file), code=9).stderr


# -- get, describe --------------------------------------------------------------------------------------------


def test_get_in_every_output_format(cli: Program, kubectl: Program) -> None:
    _apply(cli, deployment(), service(), words=("--wait",))
    for kind in ("pods", "deployments", "services", "nodes", "replicasets"):
        for words in ([kind], [kind, "-o", "wide"]):
            own_output, kubectl_output = (_columns(program.out("get", *words)) for program in (cli, kubectl))
            assert own_output == kubectl_output, words
    assert _names(cli, "pods") == _names(kubectl, "pods")
    for form in ("json", "yaml"):
        observed = cli.out("get", "deploy/web", "-o", form)
        assert ('"kind": "Deployment"' if form == "json" else "kind: Deployment") in observed
    assert len(json.loads(cli.out("get", "pods", "-o", "json"))["items"]) == 2
    assert len(cli.out("get", "pods", "-l", "app=web", "--no-headers").splitlines()) == 2
    assert cli("get", "pods", "-l", "app!=web").stderr == f"No resources found in {cli.namespace} namespace.\n"
    node = kubectl.out("get", "pods", "-o", "jsonpath={.items[0].spec.nodeName}")
    on_node = ("get", "pods", "--field-selector", f"spec.nodeName={node}", "-o", "name")
    assert cli.out(*on_node) == kubectl.out(*on_node) != ""
    several = cli.out("get", "deploy,svc")
    assert "deployment.apps/web" in several and "service/web" in several
    assert cli.namespace in cli.out("get", "pods", "-A")


def _columns(table: str) -> list[list[str]]:
    """Return the header and the first three cells of each row, which are stable over time."""
    header, *rows = table.splitlines()
    return [re.split(r"\s{2,}", header.strip()), *[row.split()[:3] for row in rows]]


def test_get_watch_streams_changes(cli: Program) -> None:
    _apply(cli, deployment(replicas=0))
    with cli.running("get", "deploy/web", "-w") as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline().split()[:2] == ["NAME", "READY"]
        assert watch.stdout.readline().split()[:2] == ["web", "0/0"]
        cli("scale", "deploy/web", "--replicas=1")
        while watch.stdout.readline().split()[1] != "1/1":
            pass
        watch.send_signal(signal.SIGINT)
        assert watch.wait(timeout=10) == 130


def test_describe_shows_state_and_events(cli: Program, kubectl: Program) -> None:
    _apply(cli, deployment(), service(), words=("--wait",))
    assert "ScalingReplicaSet" in cli.until(("describe", "deploy/web"), lambda text: "Scaled up" in text)
    assert "State:      deployment web rolled out: 2 of 2 available" in cli.out("describe", "deploy", "web")
    name = _names(cli, "pods")[0]
    described = cli.until(("describe", name), lambda text: "Started container main" in text)
    node = kubectl.out("get", name, "-o", "jsonpath={.spec.nodeName}")
    assert f"State:      Running, on {node}" in described and IMAGE in described
    assert "ClusterIP 10." in cli.out("describe", "svc/web") and "ports 80/TCP" in cli.out("describe", "svc/web")
    described = cli.out("describe", "node", node)
    assert "State:      Ready" in described and f"{cli.namespace}/{name.removeprefix('pod/')}" in described
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"key": "hidden"}}
    _apply(cli, secret)
    assert "key: (not shown)" in cli.out("describe", "secret/s") and "aGlkZGVu" not in cli.out("describe", "secret/s")


# -- delete, scale, rollout -----------------------------------------------------------------------------------


def test_delete_waits_until_the_pod_is_gone(cli: Program, kubectl: Program) -> None:
    slowly = pod("p", "trap 'sleep 1; exit 0' TERM; while true; do sleep 0.1; done", terminationGracePeriodSeconds=20)
    _runs(kubectl, slowly)
    assert cli.out("delete", "pod", "p") == "pod/p deleted"
    cli("get", "pod/p", code=3)
    _runs(kubectl, pod("p", "trap '' TERM; sleep 1000", terminationGracePeriodSeconds=600))
    try:
        cli("delete", "pod/p", "--no-wait")
        assert "Terminating" in cli.out("get", "pod", "p")
    finally:
        kubectl("delete", "pod", "p", "--force", "--ignore-not-found")


@pytest.mark.parametrize("cascade", ["background", "foreground", "orphan"])
def test_delete_with_each_cascade(cli: Program, cascade: str) -> None:
    _apply(cli, deployment(replicas=1), words=("--wait",))
    cli("delete", "deploy/web", "--cascade", cascade)
    if cascade == "orphan":
        (remaining,) = _names(cli, "replicasets")
        assert json.loads(cli.out("get", remaining, "-o", "json"))["metadata"].get("ownerReferences", []) == []
        cli("delete", "rs", "--all")
    cli.until(("get", "rs,pods", "-o", "name"), lambda text: text == "")


def test_delete_by_file_by_label_and_with_a_finalizer(cli: Program, tmp_path: Path) -> None:
    file = tmp_path / "web.yaml"
    file.write_text(_text(deployment(replicas=0), service()))
    cli("apply", "-f", str(file))
    assert cli.out("delete", "-f", str(file)).split() == [
        "service/web",
        "deleted",
        "deployment.apps/web",
        "deleted",
    ]
    held = config_map("c")
    held["metadata"] |= {"labels": {"a": "b"}, "finalizers": ["example.com/hold"]}
    _apply(cli, held)
    output = cli("delete", "cm", "-l", "a=b", "--timeout=1s", code=7).stderr
    assert "timed out waiting for configmap/c to be deleted" in output and "next:" in output
    del held["metadata"]["finalizers"]
    _apply(cli, held)
    cli.until(("get", "cm", "-o", "name"), lambda text: text == ROOT_CA)
    cli("delete", "cm", "c", code=3)
    cli("delete", "cm", "c", "--ignore-not-found")


def test_scale_waits_and_checks_current_replicas(cli: Program) -> None:
    _apply(cli, deployment(replicas=1))
    output = cli.out("scale", "deploy/web", "--replicas=3", "--current=1", "--wait")
    assert output.splitlines() == ["deployment.apps/web scaled to 3", "deployment web rolled out: 3 of 3 available"]
    assert "has 3 replicas, not 1" in cli("scale", "deploy/web", "--replicas=5", "--current=1", code=4).stderr


def test_rollout_through_several_revisions(cli: Program) -> None:
    _apply(cli, deployment(), words=("--wait",))
    _apply(cli, deployment(image=OTHER_IMAGE), words=("--wait",))
    history = [line.split()[:2] for line in cli.out("rollout", "history", "deploy/web").splitlines()]
    assert history == [["REVISION", "IMAGES"], ["1", IMAGE], ["2", OTHER_IMAGE]]
    assert OTHER_IMAGE in cli.out("rollout", "history", "deploy/web", "--revision=2")
    assert cli.out("rollout", "undo", "deploy/web") == "deployment.apps/web rolled back to revision 1"
    assert "rolled out: 2 of 2 available" in cli.out("rollout", "status", "deploy/web")
    image = json.loads(cli.out("get", "deploy/web", "-o", "json"))["spec"]["template"]["spec"]["containers"][0]["image"]
    assert image == IMAGE
    before = set(_names(cli, "pods"))
    cli("rollout", "restart", "deploy/web")
    cli("rollout", "status", "deploy/web")
    cli.until(("get", "pods", "-o", "name"), lambda text: not before & set(text.split()))
    cli("rollout", "pause", "deploy/web")
    assert "is paused" in cli("rollout", "undo", "deploy/web", code=1).stderr
    cli("rollout", "resume", "deploy/web")
    assert "available revisions: 2, 3, 4" in cli("rollout", "undo", "deploy/web", "--to-revision=9", code=3).stderr


# -- logs, exec -----------------------------------------------------------------------------------------------


def test_logs_follow_tail_and_previous(cli: Program, kubectl: Program) -> None:
    _runs(kubectl, pod("p", f"echo one; echo two; {WAIT}; echo three; exit 3"))
    cli.until(("logs", "p"), "one\ntwo".__eq__)
    assert cli.out("logs", "p", "--tail=1") == "two"
    assert cli.out("logs", "p", "--since=1h", "--limit-bytes=3") == "one"
    moment, word = cli.out("logs", "p", "--timestamps", "--tail=1").split()
    assert word == "two" and re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+(Z|[+-]\d\d:\d\d)", moment)
    with cli.running("logs", "-f", "p") as follow:
        assert follow.stdout is not None
        assert [follow.stdout.readline() for _ in range(2)] == ["one\n", "two\n"]
        kubectl("exec", "p", "--", *RELEASE)
        assert follow.communicate(timeout=30)[0] == "three\n"
        assert follow.returncode == 0
    cli.until(("get", "pod/p", "--no-headers"), lambda line: line.split()[3] == "1")
    assert cli.out("logs", "-p", "p") == "one\ntwo\nthree"
    assert "other" in cli("logs", "p", "-c", "other", code=1).stderr


def test_logs_of_several_pods_are_prefixed(cli: Program) -> None:
    _apply(cli, deployment(script="echo started on $(hostname); sleep 1000"), words=("--wait",))
    names = [name.removeprefix("pod/") for name in _names(cli, "pods")]
    expected = sorted(f"[{name}/main] started on {name}" for name in names)
    for words in (("deploy/web",), ("-l", "app=web")):
        cli.until(("logs", *words), lambda text: sorted(text.splitlines()) == expected)
    with cli.running("logs", "-f", "deploy/web") as follow:
        assert follow.stdout is not None
        assert sorted(follow.stdout.readline().rstrip() for _ in names) == expected
        follow.send_signal(signal.SIGINT)
        assert follow.wait(timeout=10) == 130


def test_exec_passes_output_input_and_exit_code(cli: Program, kubectl: Program) -> None:
    _runs(kubectl, pod("p"))
    done = cli("exec", "p", "--", "sh", "-c", "echo out; echo err >&2; exit 3", code=3)
    assert (done.stdout, done.stderr) == ("out\n", "err\n")
    assert cli("exec", "p", "--", "true").stdout == ""
    assert cli("exec", "-i", "p", "--", "cat", stdin="some text\n" * 10_000).stdout == "some text\n" * 10_000
    assert "no-such-program" in cli("exec", "p", "--", "no-such-program", code=127).stderr
    cli("exec", "none", "--", "true", code=3)


def test_exec_with_a_terminal(cli: Program, kubectl: Program) -> None:
    _runs(kubectl, pod("p"))
    with cli.at_terminal("exec", "-it", "p", "--", "sh", "-c", AT_TERMINAL) as terminal:
        terminal.shows("24 80")
        terminal.type("word\r")
        terminal.shows("<word>")
        assert not terminal.echoes
        terminal.resize(50, 132)
        terminal.shows("50 132")
        terminal.type("\x03")
        terminal.shows("interrupted")
        assert terminal.ends() == 7
        assert terminal.echoes, "the terminal mode was not restored"


def test_exec_in_a_pod_that_has_no_node(cli: Program, kubectl: Program) -> None:
    _apply(kubectl, pod("p", nodeSelector={"none": "such"}))
    assert "pod p does not have a host assigned" in cli("exec", "p", "--", "true", code=1).stderr


# -- why, status, version -------------------------------------------------------------------------------------


def test_why_lists_every_failed_filter_for_each_node(cli: Program, kubectl: Program) -> None:
    unschedulable = pod("p", nodeSelector={"disk": "ssd"})
    unschedulable["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "1000"}}
    _apply(cli, unschedulable)
    output = cli.until(("why", "p"), lambda text: "0 of 2 nodes fit" in text)
    headline, columns, *nodes = output.splitlines()
    assert headline.startswith("Pending") and "cpu" in columns
    for node in ("w1", "w2"):
        (row,) = (line for line in nodes if line.startswith(node))
        assert row.count("✗") == 2, row
    assert "Would fit if:" in output
    assert json.loads(cli.out("why", "pod/p", "-o", "json"))["explanation"]["state"] == "Pending"
    cli.until(("get", "pod/p"), lambda text: "Pending" in text)
    assert "0/2 nodes are available" in kubectl.until(("describe", "pod", "p"), lambda text: "FailedSch" in text)


def test_why_shows_the_node_of_a_running_pod(cli: Program, kubectl: Program) -> None:
    _runs(kubectl, pod("p"))
    node = kubectl.out("get", "pod", "p", "-o", "jsonpath={.spec.nodeName}")
    output = cli.out("why", "p")
    assert output.startswith(f"Pod p is running on node {node}.")
    assert f"on node {node}; 2 of 2 nodes would fit now" in output
    assert '"none" not found' in cli("why", "none", code=3).stderr


@pytest.mark.three_masters
def test_status_and_version_of_a_healthy_cluster(cli: Program) -> None:
    # Warnings that an earlier test caused, such as slow fsyncs, take up to a minute to expire.
    output = cli.until(("status",), lambda text: text.startswith("Cluster healthy"), seconds=120)
    assert re.match(r"Cluster healthy: m[123] is the leader in term \d+, revision \d+", output)
    assert all(re.search(rf"^{name} +10\.77\.0\.", output, re.MULTILINE) for name in ("m1", "m2", "m3"))
    assert len(re.findall(r"^w[12] +Ready", output, re.MULTILINE)) == 2
    assert re.search(r"^client: \d.*\nserver: v1\.", cli.out("version"))


# -- tokens, kubeconfigs --------------------------------------------------------------------------------------


def test_token_create_list_and_delete(cli: Program) -> None:
    line = cli.out("token", "create", "--uses=2", "--ttl=5m")
    result = re.fullmatch(r"orchestr8 join 10\.77\.0\.\d+:7443 (o8\.(\w+)\.\S+)", line)
    assert result is not None, line
    assert any(row.split()[:3] == [result[2], "worker", "2"] for row in cli.out("token", "list").splitlines())
    cli("token", "delete", result[1])
    assert result[2] not in cli.out("token", "list")
    cli("token", "delete", result[1], code=3)


def test_viewer_can_read_but_not_write(cli: Program, kubectl: Program, viewer_kubeconfig: Path) -> None:
    viewer = replace(cli, kubeconfig=kubeconfig_of(viewer_kubeconfig, cli.namespace, cli.home / "viewer.kubeconfig"))
    _apply(cli, config_map("c"))
    assert _names(viewer, "cm") == ["configmap/c", ROOT_CA]
    viewer("status")
    for words in (
        ("delete", "cm", "c"),
        ("get", "secrets"),
        ("token", "create"),
        ("scale", "deploy/x", "--replicas=1"),
    ):
        output = viewer(*words, code=5).stderr
        assert "forbidden" in output.lower() and "next:" in output
    output = viewer("apply", "-f", "-", stdin=_text(config_map("c", a="1")), code=5).stderr
    assert "forbidden" in output.lower()
    assert kubectl.out("get", "cm", "c", "-o", "jsonpath={.data}") == ""


# -- errors ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("get", "pod/none"), 3, 'pods "none" not found'),
        (("get", "podz"), 1, "did you mean pod?"),
        (("get", "pods", "--field-selector=spec.nonsense=1"), 1, "spec.nonsense"),
        (("get", "pods", "-l", "a in b"), 1, "a in b"),
        (("get", "pods", "--nonsense"), 2, "--nonsense"),
        (("gett", "pods"), 2, "did you mean 'get'?"),
        (("scale", "deploy/none", "--replicas=1"), 3, "not found"),
        (("rollout", "status", "deploy/none"), 3, "not found"),
        (("rollout", "status", "pod/p"), 1, "pod/p is not a Deployment"),
        (("logs", "none"), 3, "not found"),
        (("describe", "node", "none"), 3, "not found"),
        (("apply", "-f", "/nowhere.yaml"), 9, "/nowhere.yaml"),
        (("delete", "pods"), 1, "--all"),
        (("scale", "deploy/x", "--replicas=1", "--wait", "--timeout=soon"), 2, "soon"),
    ],
)
def test_errors_name_their_subject_and_set_the_exit_code(
    cli: Program, words: tuple[str, ...], code: int, message: str
) -> None:
    done = cli(*words, code=code)
    assert message in done.stderr and done.stdout == ""


def test_apply_into_a_missing_namespace_fails(cli: Program) -> None:
    output = cli("apply", "-n", "nowhere", "-f", "-", stdin=_text(config_map("c")), code=3).stderr
    assert 'namespaces "nowhere" not found' in output


@pytest.mark.three_masters
def test_connection_error_lists_every_server(cli: Program) -> None:
    text = cli.kubeconfig.read_text()
    dead = replace(cli, kubeconfig=cli.home / "dead.kubeconfig")
    dead.kubeconfig.write_text(text.replace(":6443", ":6399"))
    output = dead("get", "pods", code=6).stderr
    assert all(f"https://10.77.0.{last}:6399: Connection refused" in output for last in (11, 12, 13))
    assert "next:" in output


def test_invalid_token_suggests_a_new_kubeconfig(cli: Program) -> None:
    stranger = replace(cli, kubeconfig=cli.home / "stranger.kubeconfig")
    document = yaml.safe_load(cli.kubeconfig.read_text())
    document["users"][0]["user"] = {"token": "wrong"}
    stranger.kubeconfig.write_text(yaml.safe_dump(document))
    assert "next:  get a new kubeconfig" in stranger("get", "pods", code=5).stderr


def test_server_with_a_different_ca_is_rejected(cli: Program) -> None:
    other = replace(cli, kubeconfig=cli.home / "other.kubeconfig")
    document = yaml.safe_load(cli.kubeconfig.read_text())
    ca_pem = ca.create(dt.datetime.now(dt.UTC)).certificate_pem
    document["clusters"][0]["cluster"]["certificate-authority-data"] = base64.b64encode(ca_pem).decode()
    other.kubeconfig.write_text(yaml.safe_dump(document))
    assert "is not this kubeconfig's cluster" in other("get", "pods", code=5).stderr


def test_help_includes_examples(cli: Program) -> None:
    output = cli.out("--help")
    assert "orchestr8 rollback app/shop" in output and "Explain why an application is not working" in output
    assert cli.out("get", "--help").count("orchestr8 get") >= 5


def test_colour_is_used_only_in_terminals(cli: Program, kubectl: Program) -> None:
    _runs(kubectl, pod("p"))
    assert "\x1b[" not in cli.out("get", "pods")
    with cli.at_terminal("get", "pods") as terminal:
        assert terminal.ends() == 0
        assert "\x1b[32mRunning" in terminal.shown
    with cli.at_terminal("rollout", "status", "deploy/none") as terminal:
        assert terminal.ends() == 3
        assert "\x1b[31;1merror: " in terminal.shown
