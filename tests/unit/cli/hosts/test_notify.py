"""Tests of the requests and error messages of `orchestr8 notify`."""

from __future__ import annotations

from tests.support.cli import api_server

PATH = "/orchestr8/v1/notifications"


def test_add_reads_secrets_from_stdin_and_defaults_to_cluster_scope(cli, api, monkeypatch):
    sent = []
    monkeypatch.setattr(api, "answer", lambda method, target, body, *_: (sent.append((target, body)), (201, {}))[1])
    cli.ok("notify add ops smtps://mail --to a@x --to b@x --from c@x --username jo --password-file -", "s3cret\n")
    cli.ok("notify add chat - -n shop", "https://chat/KEY\n")
    (of_cluster, mail), (of_shop, hook) = sent
    assert (of_cluster, of_shop) == (f"{PATH}/kube-system/ops", f"{PATH}/shop/chat")
    assert all(each in str(mail) for each in ("a@x,b@x", "s3cret")) and "https://chat/KEY" in str(hook)


def test_add_sends_the_format_and_rejects_two_formats(cli, api, monkeypatch):
    sent = []
    monkeypatch.setattr(api, "answer", lambda method, target, body, *_: (sent.append(body), (201, {}))[1])
    cli.ok("notify add push https://push/KEY --format ntfy")
    assert "cannot be combined" in cli("notify add push https://push/KEY --format ntfy --text-only").stderr
    (body,) = sent
    assert "ntfy" in str(body)


def test_a_heartbeat_is_a_format_of_its_own(cli, api, monkeypatch):
    sent = []
    monkeypatch.setattr(api, "answer", lambda method, target, body, *_: (sent.append(body), (201, {}))[1])
    cli.ok("notify add alive https://monitor/KEY --heartbeat")
    assert "remove the format" in cli("notify add alive https://monitor/KEY --heartbeat --format ntfy").stderr
    (body,) = sent
    assert "heartbeat" in str(body)


def test_an_unconfirmed_test_says_so(cli, api):
    api.canned["POST", f"{PATH}/kube-system/chat/test"] = 200, {"master": "m1", "error": "", "note": "Check Teams."}
    result = cli("notify test chat")
    assert (result.exit_code, result.stderr) == (0, "Check Teams.\n")


def test_errors_suggest_a_fix(cli, api):
    test = ("POST", f"{PATH}/kube-system/chat/test")
    for answer, words in (
        ((200, {"master": "m1", "error": "it answers with the status 404"}), "m1 could not send to channel chat: it"),
        ((403, api_server.status(403, "Forbidden", "no")), "add -n NAMESPACE"),
    ):
        api.canned[test] = answer
        result = cli("notify test chat")
        assert result.exit_code != 0 and words in result.stderr
    assert "come before the URL" in cli("notify add https://chat/KEY chat").stderr


def test_list_says_why_log_lines_stopped(cli, api):
    channel = {"namespace": "a", "name": "b", "target": "", "hears": "", "sentAt": None, "state": "Idle", "error": ""}
    api.canned["GET", PATH] = (
        200,
        {"channels": [channel | {"logsError": ""}, channel | {"logsError": "jo has lost access"}]},
    )
    assert cli("notify list").stdout.count("Idle; no log lines, because jo has lost access") == 1
