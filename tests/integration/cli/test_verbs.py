import base64
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.cli.main import VERBS, main
from orchestr8.pki import join_tokens
from tests import ROOT
from tests.support.cli.api_server import status
from tests.support.cli.fixtures import write_kubeconfig
from tests.support.cli.statuses import reporting
from tests.support.cli.verbs import DEPLOYMENTS, deployment, replica_set
from tests.support.kubeconfigs import render_kubeconfig

PODS = "/api/v1/namespaces/default/pods"

WEB = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: web, image: "web:1"}
"""


def pod(name, **more):
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"}, **more}


@pytest.fixture
def two_pods(api):
    api.put(f"{PODS}/web-1", pod("web-1", status={"phase": "Running"}))
    api.put(f"{PODS}/web-2", pod("web-2", status={"phase": "Pending"}))


# -- help ---------------------------------------------------------------------------------------------------


def test_every_command_is_in_the_reference():
    page = (ROOT / "docs" / "reference" / "command-line.md").read_text()
    assert [verb for verb in VERBS if not re.search(rf"`(orchestr8 )?{verb}\b", page)] == []


@pytest.mark.parametrize("verb", VERBS)
def test_help_has_examples(verb):
    result = CliRunner().invoke(main, [verb, "--help"])
    assert result.exit_code == 0
    assert "Example" in result.output


def test_unknown_command_suggests_the_closest_match():
    result = CliRunner().invoke(main, ["aply"])
    assert result.exit_code == 2
    assert "did you mean 'apply'?" in result.output


@pytest.mark.parametrize(("words", "verb"), [("config view", "config"), ("auth reconcile -f x", "auth reconcile")])
def test_kubectl_only_command_says_how_to_run_it(words, verb):
    result = CliRunner().invoke(main, words.split())
    assert result.exit_code == 2
    assert f"`orchestr8 kubectl {verb}`" in result.output


def test_every_kubectl_command_is_implemented_or_recognized():
    listed = subprocess.run([Path(sys.executable).with_name("kubectl"), "--help"], capture_output=True, text=True)
    verbs = re.findall(r"^  ([a-z-]+) {2,}[A-Z]", listed.stdout, re.MULTILINE)
    assert len(verbs) > 40
    for verb in {*verbs} - {*VERBS}:
        assert f"'{verb}' is a kubectl command" in CliRunner().invoke(main, [verb]).output


# -- get ----------------------------------------------------------------------------------------------------


def test_get_shows_the_servers_columns(cli, two_pods):
    assert cli.ok("get pods").splitlines() == ["NAME    STATUS", "web-1   Running", "web-2   Pending"]


def test_wide_output_adds_the_low_priority_columns(cli, two_pods):
    assert cli.ok("get po -o wide").splitlines()[1].split() == ["web-1", "Running", "w1"]


def test_name_output_prints_kind_and_name(cli, two_pods):
    assert cli.ok("get pods -o name") == "pod/web-1\npod/web-2\n"


@pytest.mark.parametrize("what", ["pod/web-1", "pods"])
def test_managed_fields_are_hidden(cli, api, what):
    web_pod = pod("web-1")
    web_pod["metadata"]["managedFields"] = [{"manager": "me"}]
    api.put(f"{PODS}/web-1", web_pod)
    assert "managedFields" not in cli.ok(f"get {what} -o yaml")


def test_one_object_as_json_and_yaml(cli, two_pods):
    assert json.loads(cli.ok("get pod web-1 -o json"))["metadata"]["name"] == "web-1"
    assert yaml.safe_load(cli.ok("get pod/web-1 -o yaml"))["status"] == {"phase": "Running"}


def test_several_objects_are_a_list(cli, two_pods):
    document = json.loads(cli.ok("get pods -o json"))
    assert (document["kind"], [each["metadata"]["name"] for each in document["items"]]) == ("List", ["web-1", "web-2"])


def test_named_objects_share_one_table(cli, two_pods):
    assert len(cli.ok("get pods web-1 web-2").splitlines()) == 3


def test_names_are_prefixed_when_listing_several_kinds(cli, api, two_pods):
    api.put(f"{DEPLOYMENTS}/web", {"kind": "Deployment", "metadata": {"name": "web", "namespace": "default"}})
    out = cli.ok("get pods,deploy")
    assert "pod/web-1" in out
    assert "deployment.apps/web" in out


def test_empty_list_succeeds_with_empty_stdout(cli):
    result = cli("get pods")
    assert (result.exit_code, result.stdout) == (0, "")
    assert "No resources found in default namespace." in result.stderr


def test_watch_resumes_from_the_list_revision(cli, api, two_pods, monkeypatch):
    event = {"type": "MODIFIED", "object": api.table([api.objects[f"{PODS}/web-2"]])}
    answers = [json.dumps(event).encode() + b"\n", b'{"type":"ERROR","object":{"code":403,"message":"enough"}}\n']
    plain = api.answer

    def answer(method, target, *rest):
        if "watch=true" in target:
            api.requests.append((method, target, None))
            return 200, answers.pop(0)
        return plain(method, target, *rest)

    monkeypatch.setattr(api, "answer", answer)
    result = cli("get pods -w")
    assert result.exit_code == 5
    assert result.stdout.splitlines() == ["NAME    STATUS", "web-1   Running", "web-2   Pending", "web-2   Pending"]
    watches = [target for _, target, _ in api.requests if "watch=true" in target]
    assert all("resourceVersion=102" in target for target in watches)
    assert len(watches) == 2


# -- errors and exit codes ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("code", "reason", "exit_code"),
    [
        (404, "NotFound", 3),
        (409, "Conflict", 4),
        (403, "Forbidden", 5),
        (401, "Unauthorized", 5),
        (503, "ServiceUnavailable", 6),
        (504, "Timeout", 8),
        (422, "Invalid", 9),
        (500, "InternalError", 1),
    ],
)
def test_each_api_error_has_its_exit_code(cli, api, code, reason, exit_code):
    api.canned[("GET", f"{PODS}/web")] = (code, status(code, reason, "because"))
    result = cli("get pod web")
    assert result.exit_code == exit_code
    assert "because" in result.stderr
    assert result.stdout == ""


def test_an_error_says_what_to_do_next(cli):
    assert "next:  list the existing objects: orchestr8 get pods -A" in cli("get pod nope").stderr


def test_unknown_kind_suggests_the_closest_match(cli):
    result = cli("get deploymets")
    assert result.exit_code == 1
    assert "did you mean deployments" in result.stderr


def test_error_lists_every_unreachable_master(cli, tmp_path):
    write_kubeconfig(cli.kubeconfig, ["https://127.0.0.1:1", "https://127.0.0.1:2"])
    result = cli("get pods")
    assert result.exit_code == 6
    assert "https://127.0.0.1:1" in result.stderr
    assert "https://127.0.0.1:2" in result.stderr
    assert "check which masters are up with `orchestr8 status`" in result.stderr
    result = cli("status")
    assert result.exit_code == 6
    assert "next:  check on the masters: systemctl status orchestr8-master" in result.stderr


def test_unreachable_master_is_skipped(cli, two_pods):
    from orchestr8.client.access import load

    (alive,) = load([cli.kubeconfig]).servers
    write_kubeconfig(cli.kubeconfig, ["https://127.0.0.1:1", alive])
    assert "web-1" in cli.ok("get pods")


def test_no_request_is_sent_to_a_server_of_another_cluster(cli, api):
    from orchestr8.client.access import load
    from orchestr8.pki import ca, certificates
    from tests.support.cli.api_server import NOW

    (server,) = load([cli.kubeconfig]).servers
    cli.kubeconfig.write_text(render_kubeconfig(ca.create(NOW), certificates.admin(), [server], NOW))
    result = cli("get pods")
    assert result.exit_code == 5
    assert "is not this kubeconfig's cluster" in result.stderr
    assert api.requests == []


def test_write_without_a_response_has_an_unknown_outcome(cli, api, two_pods):
    api.hang_up_on.add(f"DELETE {PODS}/web-1")
    result = cli("delete pod web-1")
    assert result.exit_code == 8
    assert "may have been applied" in result.stderr
    assert [method for method, *_ in api.requests].count("DELETE") == 1


# -- apply ------------------------------------------------------------------------------------------------------


def test_apply_reports_created_unchanged_and_configured(cli, api):
    assert cli.ok("apply -f -", WEB) == "deployment.apps/web created\n"
    assert cli.ok("apply -f -", WEB) == "deployment.apps/web unchanged\n"
    assert cli.ok("apply -f -", WEB.replace("web:1", "web:2")) == "deployment.apps/web configured\n"
    live = api.objects[f"{DEPLOYMENTS}/web"]
    assert live["spec"]["template"]["spec"]["containers"] == [{"name": "web", "image": "web:2"}]
    assert json.loads(live["metadata"]["annotations"][LAST_APPLIED])["spec"]["replicas"] == 3


def test_apply_requests_strict_field_validation(cli, api):
    cli.ok("apply --server-side --force-conflicts -f -", WEB)
    assert any("fieldValidation=Strict" in target for method, target, _ in api.requests if method == "PATCH")


def test_dry_run_is_marked_in_the_output(cli, api):
    assert cli.ok("apply --dry-run -f -", WEB) == "deployment.apps/web created (dry run)\n"
    assert any("dryRun=All" in target for _, target, _ in api.requests)


def test_one_bad_object_does_not_stop_the_others(cli, api, tmp_path):
    file = tmp_path / "two.yaml"
    file.write_text("apiVersion: v9\nkind: Pod\nmetadata: {name: a}\n---\n" + WEB)
    result = cli(f"apply -f {file}")
    assert result.exit_code == 9
    assert result.stderr == f"error: {file}:1: the cluster does not serve Pod in v9; it serves v1\n"
    assert "deployment.apps/web created" in result.stdout


def test_validation_error_shows_file_line_and_field(cli, api, tmp_path):
    causes = [{"field": "spec.replicas", "message": "must be 0 or more", "reason": "FieldValueInvalid"}]
    refused = {**status(422, "Invalid", "Deployment web is invalid"), "details": {"causes": causes}}
    api.canned[("PATCH", f"{DEPLOYMENTS}/web")] = (422, refused)
    file = tmp_path / "web.yaml"
    file.write_text(WEB)
    result = cli(f"apply -f {file}")
    assert result.exit_code == 9
    assert f"{file}:1: Deployment web is invalid" in result.stderr
    assert "spec.replicas: must be 0 or more" in result.stderr


def test_unknown_field_makes_the_manifest_invalid(cli, api, tmp_path):
    api.canned[("PATCH", f"{DEPLOYMENTS}/web")] = (400, status(400, "BadRequest", 'unknown field "spec.replica"'))
    file = tmp_path / "web.yaml"
    file.write_text(WEB)
    result = cli(f"apply -f {file}")
    assert result.exit_code == 9
    assert f'{file}:1: unknown field "spec.replica"' in result.stderr


# -- other commands --------------------------------------------------------------------------------------------------


def test_delete_waits_until_the_object_is_gone(cli, api, two_pods):
    assert cli.ok("delete pod web-1") == "pod/web-1 deleted\n"
    assert f"{PODS}/web-1" not in api.objects


def test_delete_requires_a_name_selector_or_all(cli):
    result = cli("delete pods")
    assert result.exit_code == 1
    assert "-l LABELS, or with --all" in result.stderr


def test_delete_removes_the_objects_in_a_file(cli, api, tmp_path):
    cli.ok("apply -f -", WEB)
    file = tmp_path / "web.yaml"
    file.write_text(WEB)
    cli.ok(f"delete -f {file}")
    assert api.objects == {}


def test_delete_timeout_has_its_own_exit_code(cli, api, two_pods):
    api.canned[("DELETE", f"{PODS}/web-1")] = (200, api.objects[f"{PODS}/web-1"])
    result = cli("delete pod web-1 --timeout 0s")
    assert result.exit_code == 7
    assert "orchestr8 describe pod/web-1" in result.stderr


def test_scale_sets_the_desired_replicas(cli, api):
    api.canned[("PATCH", f"{DEPLOYMENTS}/web/scale")] = (200, {})
    assert cli.ok("scale deploy/web --replicas 5") == "deployment.apps/web scaled to 5\n"
    assert api.requests[-1][2] == {"spec": {"replicas": 5}}


@pytest.mark.parametrize(
    ("status_fields", "words"),
    [
        ({}, "rolled out: 3 of 3 available"),
        ({"observedGeneration": 1}, "waiting for the controller"),
        ({"updatedReplicas": 1}, "1 of 3 new replicas created"),
        ({"replicas": 4}, "1 old replicas are pending termination"),
        ({"availableReplicas": 2}, "2 of 3 new replicas available"),
    ],
)
def test_deployment_rollout_status_shows_progress(cli, api, status_fields, words):
    api.put(f"{DEPLOYMENTS}/web", deployment(**status_fields))
    assert words in cli.ok("rollout status deploy/web --no-watch")


def test_rollout_past_its_deadline_fails_and_suggests_why(cli, api):
    condition = {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}
    api.put(f"{DEPLOYMENTS}/web", deployment(updatedReplicas=1, conditions=[condition]))
    result = cli("rollout status deploy/web")
    assert result.exit_code == 1
    assert "orchestr8 why deploy/web -n default" in result.stderr


def without_records(api, workload):
    """Answer as a master that has no restore point and no failed revision of the workload."""
    timeline = f"/orchestr8/v1/rewind/default/{workload.replace('s/', '/')}"
    api.canned["GET", timeline] = (200, {"entries": [], "warnings": []})
    api.canned["GET", f"/orchestr8/v1/revisions/default/{workload}"] = (200, {"revisions": [], "neverServed": []})


def test_undo_restores_the_previous_template(cli, api):
    owner = api.put(f"{DEPLOYMENTS}/web", deployment())["metadata"]["uid"]
    for revision in (1, 2):
        api.put(
            f"/apis/apps/v1/namespaces/default/replicasets/web-{revision}",
            replica_set(revision, f"web:{revision}", owner),
        )
    without_records(api, "deployments/web")
    assert cli.ok("rollout history deploy/web").splitlines()[1].split()[:2] == ["1", "web:1"]
    assert cli.ok("rollout undo deploy/web") == "deployment.apps/web rolled back to revision 1\n"
    template = api.objects[f"{DEPLOYMENTS}/web"]["spec"]["template"]
    assert template["spec"]["containers"][0]["image"] == "web:1"
    assert template["metadata"]["labels"] == {"app": "web"}


STATEFUL_SETS = "/apis/apps/v1/namespaces/default/statefulsets"


def stateful_set(strategy=None, **status_fields):
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": "default", "generation": 2},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "db"}},
            "template": {},
            "updateStrategy": strategy or {"type": "RollingUpdate"},
        },
        "status": {
            "observedGeneration": 2,
            "replicas": 3,
            "readyReplicas": 3,
            "updatedReplicas": 3,
            "currentRevision": "db-2",
            "updateRevision": "db-2",
            **status_fields,
        },
    }


@pytest.mark.parametrize(
    ("strategy", "status_fields", "words"),
    [
        (None, {}, "rolled out: 3 of 3 ready"),
        (None, {"observedGeneration": 1}, "waiting for the controller"),
        (None, {"readyReplicas": 2}, "2 of 3 replicas ready"),
        (None, {"updatedReplicas": 1}, "1 of 3 new replicas created"),
        (None, {"currentRevision": "db-1"}, "waiting for the rolling update"),
        ({"type": "OnDelete"}, {"updatedReplicas": 1}, "only when you delete them: 1 of 3 updated"),
        ({"rollingUpdate": {"partition": 2}}, {"updatedReplicas": 1}, "rolled out to partition 2"),
    ],
)
def test_stateful_set_rollout_status_shows_progress(cli, api, strategy, status_fields, words):
    api.put(f"{STATEFUL_SETS}/db", stateful_set(strategy, **status_fields))
    assert words in cli.ok("rollout status sts/db --no-watch")


@pytest.mark.parametrize(
    ("strategy", "updated", "available", "words"),
    [
        ("RollingUpdate", 1, 3, "1 of 3 nodes have the new pod"),
        ("RollingUpdate", 3, 2, "available on 2 of 3 nodes"),
        ("RollingUpdate", 3, 3, "rolled out: available on 3 of 3 nodes"),
        ("OnDelete", 1, 3, "only when you delete them: 1 of 3 updated"),
    ],
)
def test_daemon_set_rollout_status_shows_progress(cli, api, strategy, updated, available, words):
    api.put(
        "/apis/apps/v1/namespaces/default/daemonsets/log",
        {
            "apiVersion": "apps/v1",
            "kind": "DaemonSet",
            "metadata": {"name": "log", "namespace": "default"},
            "spec": {"updateStrategy": {"type": strategy}},
            "status": {
                "desiredNumberScheduled": 3,
                "updatedNumberScheduled": updated,
                "numberAvailable": available,
            },
        },
    )
    assert words in cli.ok("rollout status ds/log --no-watch")


def test_stateful_set_undo_uses_the_controller_revision_template(cli, api):
    owner = api.put(f"{STATEFUL_SETS}/db", stateful_set())["metadata"]["uid"]
    for number in (1, 2):
        template = {
            "metadata": {"labels": {"app": "db"}},
            "spec": {"containers": [{"name": "db", "image": f"db:{number}"}]},
        }
        api.put(
            f"/apis/apps/v1/namespaces/default/controllerrevisions/db-{number}",
            {
                "kind": "ControllerRevision",
                "metadata": {
                    "name": f"db-{number}",
                    "namespace": "default",
                    "labels": {"app": "db"},
                    "ownerReferences": [{"uid": owner, "kind": "StatefulSet", "name": "db"}],
                },
                "data": {"spec": {"template": {**template, "$patch": "replace"}}},
                "revision": number,
            },
        )
    without_records(api, "statefulsets/db")
    assert cli.ok("rollout history sts/db").splitlines()[1].split()[:2] == ["1", "db:1"]
    assert cli.ok("rollout undo sts/db") == "statefulset.apps/db rolled back to revision 1\n"
    template = api.objects[f"{STATEFUL_SETS}/db"]["spec"]["template"]
    assert template["spec"]["containers"][0]["image"] == "db:1" and "$patch" not in template


def test_a_stateful_set_cannot_be_paused(cli, api):
    api.put(f"{STATEFUL_SETS}/db", stateful_set())
    assert "sts/db is not a Deployment: use deploy/NAME" in cli("rollout pause sts/db").stderr


def test_logs_come_from_the_pods_container(cli, api):
    api.put(f"{PODS}/web-1", pod("web-1", spec={"containers": [{"name": "c"}]}))
    api.canned[("GET", f"{PODS}/web-1/log")] = (200, b"one\ntwo\n")
    assert cli.ok("logs web-1 --tail 2") == "one\ntwo\n"
    assert "tailLines=2" in api.requests[-1][1]
    assert "container=c" in api.requests[-1][1]


def test_deployment_logs_are_read_pod_by_pod_if_the_user_may_not_merge_them(cli, api):
    api.canned["GET", "/orchestr8/v1/logs/namespaces/default"] = (403, status(403, "Forbidden", "no"))
    api.put(f"{DEPLOYMENTS}/web", deployment())
    for number in (1, 2):
        web_pod = pod(f"web-{number}", spec={"containers": [{"name": "c"}]})
        web_pod["metadata"]["labels"] = {"app": "web"}
        api.put(f"{PODS}/web-{number}", web_pod)
        api.canned[("GET", f"{PODS}/web-{number}/log")] = (200, b"line\n")
    assert sorted(cli.ok("logs deploy/web").splitlines()) == ["[web-1/c] line", "[web-2/c] line"]


def test_why_prints_the_scheduler_explanation(cli, api):
    api.canned[("GET", "/orchestr8/v1/why/default/web-1")] = (200, {"text": "Pending: 0 of 5 nodes fit.\n"})
    assert cli.ok("why pod/web-1") == "Pending: 0 of 5 nodes fit.\n"


def test_why_accepts_a_claim(cli, api):
    api.canned[("GET", "/orchestr8/v1/why/default/persistentvolumeclaims/data")] = (200, {"text": "Claim data"})
    assert cli.ok("why pvc/data") == "Claim data\n"


def cluster_status(**changes):
    return {
        "quorum": True,
        "leader": "m1",
        "term": 7,
        "revision": 42,
        "answeredBy": "m1",
        "ageSeconds": None,
        "masters": [{"name": "m1", "address": "10.0.0.1:7443", "role": "leader", "connected": True}],
        "nodes": [{"name": "w1", "ready": True, "schedulable": True, "podCIDR": "10.70.0.0/24", "version": "v0.1.0"}],
        "pods": {"Running": 3},
        **reporting(),
        **changes,
    }


def test_status_shows_masters_nodes_and_pods(cli, api):
    api.canned[("GET", "/orchestr8/v1/status")] = (200, cluster_status(backup={"count": 2, "ageSeconds": 60}))
    out = cli.ok("status")
    assert "Local backups: 2 of the cluster state on m1" in out
    assert "m1 is the leader in term 7" in out
    assert "w1     Ready" in out
    assert "Pods: 3 Running" in out


def test_status_works_without_a_quorum_and_warns(cli, api):
    status = cluster_status(
        quorum=False, leader=None, ageSeconds=12.5, **reporting(["no quorum: start the missing masters"])
    )
    api.canned[("GET", "/orchestr8/v1/status")] = (200, status)
    result = cli("status")
    assert result.exit_code == 0
    assert "without a quorum: as seen by m1, last contact with other masters 12.5 s ago" in result.stdout
    assert "start the missing masters" in result.stderr


def test_version_shows_which_build_runs_on_which_host(cli, api):
    masters = [{"name": name, "version": build} for name, build in (("m1", "0.1.2+gb"), ("m2", "0.1.1+ga"), ("m3", ""))]
    nodes = [{"name": "m1", "version": "v0.1.2+gb"}, {"name": "w1", "version": "v0.1.1+ga"}]
    api.canned[("GET", "/version")] = (200, {"gitVersion": "v1.34.0"})
    api.canned[("GET", "/orchestr8/v1/status")] = (200, cluster_status(masters=masters, nodes=nodes))
    lines = cli.ok("version").splitlines()
    assert lines[1:] == ["server: v1.34.0", "m1: 0.1.2+gb", "m2, w1: 0.1.1+ga", "m3: unknown"]
    assert json.loads(cli.ok("version -o json"))["hosts"]["0.1.1+ga"] == ["m2", "w1"]


def test_version_works_without_a_cluster():
    result = CliRunner().invoke(main, ["version"], env={"KUBECONFIG": "/nowhere"})
    assert result.exit_code == 0
    assert result.stdout.startswith("client: ")
    assert "server: unreachable" in result.stderr


def test_describe_shows_fields_conditions_and_events_but_no_secrets(cli, api):
    condition = {"type": "Ready", "status": "True", "lastTransitionTime": "2024-01-01T00:00:00Z"}
    shown = pod(
        "web-1", spec={"nodeName": "w1"}, status={"phase": "Running", "podIP": "10.70.0.2", "conditions": [condition]}
    )
    api.put(f"{PODS}/web-1", shown)
    event = {"metadata": {"name": "e"}, "type": "Warning", "reason": "BackOff", "message": "again", "count": 3}
    api.put("/api/v1/namespaces/default/events/e", event)
    out = cli.ok("describe pod web-1")
    assert "State:      Running, on w1" in out
    assert "Pod IP: 10.70.0.2" in out
    assert "Ready                      True" in out
    assert "again (x3)" in out
    secret = {"kind": "Secret", "metadata": {"name": "s", "namespace": "default"}, "data": {"key": "aGlkZGVu"}}
    api.put("/api/v1/namespaces/default/secrets/s", secret)
    out = cli.ok("describe secret s")
    assert "  key: (not shown)" in out and "aGlkZGVu" not in out


def test_describe_replaces_control_characters(cli, api):
    api.put(f"{PODS}/web-1", pod("web-1", status={"message": "\x1b]0;title\x07 and \x9b2J"}))
    event = {"metadata": {"name": "e"}, "type": "Warning", "reason": "Odd", "message": "\x1b[2Jgone"}
    api.put("/api/v1/namespaces/default/events/e", event)
    out = cli.ok("describe pod web-1")
    assert "?[2Jgone" in out
    assert not {"\x1b", "\x07", "\x9b"} & set(out)


def test_describe_keeps_user_defined_keys_unchanged(cli, api):
    requests = {"cpu": "1", "example.com/gpu": "2"}
    container = {"name": "main", "resources": {"requests": requests}}
    shown = pod("web-1", spec={"containers": [container], "nodeSelector": {"disk": "ssd"}})
    shown["metadata"] |= {"annotations": {"note": "x"}, "labels": {"app": "web", "tier": "front"}}
    api.put(f"{PODS}/web-1", shown)
    lines = [line.strip() for line in cli.ok("describe pod web-1").splitlines()]
    assert {"note: x", "Labels: app=web, tier=front", "disk: ssd", "cpu: 1", "example.com/gpu: 2"} <= set(lines)
    service = {"kind": "Service", "metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}}}
    api.put("/api/v1/namespaces/default/services/web", service)
    assert "  Selector: app=web" in cli.ok("describe svc web").splitlines()


def test_a_token_is_stored_as_a_hash_and_printed_once(cli, api):
    line = cli.ok("token create --uses 2 --address 10.0.0.1:7443").strip()
    words = line.split()
    assert words[:3] == ["orchestr8", "join", "10.0.0.1:7443"]
    token = join_tokens.parse(words[3])
    kept = api.objects[f"/api/v1/namespaces/kube-system/secrets/bootstrap-token-{token.id}"]
    assert token.secret not in json.dumps(kept)
    assert base64.b64decode(kept["data"]["secret-sha256"]).decode() == join_tokens.secret_sha256(token.secret)
    assert cli.ok("token list").splitlines()[1].split()[:3] == [token.id, "worker", "2"]
    (listed,) = json.loads(cli.ok("token list -o json"))["items"]
    assert listed.pop("expiration") and listed == {"id": token.id, "role": "worker", "usesLeft": "2"}
    cli.ok(f"token delete {token.text()} --yes")
    assert api.objects == {}


JOBS = "/apis/batch/v1/namespaces/default/jobs"


@pytest.mark.parametrize(
    ("conditions", "words"),
    [
        ([], "job sum: 2 of 5 succeeded, 1 active, 0 failed"),
        ([{"type": "Suspended", "status": "True"}], "job sum is suspended: 2 of 5 succeeded"),
        ([{"type": "Complete", "status": "True"}], "job sum is complete: 2 succeeded"),
        ([{"type": "Failed", "status": "True", "message": "too long"}], "job sum has failed: too long"),
    ],
)
def test_describe_shows_job_progress(cli, api, conditions, words):
    status = {"succeeded": 2, "active": 1, "conditions": conditions}
    metadata = {"name": "sum", "namespace": "default"}
    api.put(f"{JOBS}/sum", {"kind": "Job", "metadata": metadata, "spec": {"completions": 5}, "status": status})
    assert f"State:      {words}\n" in cli.ok("describe job sum")


def test_describe_shows_the_cron_job_schedule(cli, api):
    status = {"active": [{"name": "a"}], "lastScheduleTime": "2026-01-01T03:00:00Z"}
    spec = {"schedule": "@daily", "suspend": True}
    api.put(
        "/apis/batch/v1/namespaces/default/cronjobs/tick",
        {"kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec, "status": status},
    )
    state_line = "State:      suspended, @daily in UTC, 1 active, last scheduled at 2026-01-01T03:00:00Z"
    assert state_line in cli.ok("describe cj tick")


def test_apply_waits_for_a_job_to_finish(cli, api):
    manifest = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "sum"}, "spec": {}}
    for kind, code, expected in (
        ("Complete", 0, "job sum is complete"),
        ("Failed", 1, "for details: orchestr8 logs job/sum -n default"),
    ):
        status = {"conditions": [{"type": kind, "status": "True"}]}
        api.put(f"{JOBS}/sum", {**manifest, "metadata": {"name": "sum", "namespace": "default"}, "status": status})
        result = cli("apply -f - --wait", json.dumps(manifest))
        assert result.exit_code == code and expected in result.output


def test_events_watch_streams_new_events(cli, api, monkeypatch):
    def event(name, kind="Normal"):
        of = {"kind": "Pod", "name": "a"}
        metadata = {"name": name, "namespace": "default", "creationTimestamp": "2000-01-01T00:00:00Z"}
        return {
            "kind": "Event",
            "metadata": metadata,
            "involvedObject": of,
            "type": kind,
            "reason": name,
            "message": "m",
        }

    api.put("/api/v1/namespaces/default/events/first", event("first"))
    watch_events = [
        {"type": "ADDED", "object": event(name, kind)} for name, kind in (("new", "Normal"), ("bad", "Warning"))
    ]
    answers = ["\n".join(map(json.dumps, watch_events)).encode() + b"\n", b'{"type":"ERROR","object":{"code":403}}\n']
    plain = api.answer
    monkeypatch.setattr(
        api, "answer", lambda *asked: (200, answers.pop(0)) if "watch=true" in asked[1] else plain(*asked)
    )
    result = cli("events -w")
    assert (result.exit_code, [line.split()[2] for line in result.stdout.splitlines()[1:]]) == (
        5,
        ["first", "new", "bad"],
    )
