"""Tests of each service's format and limits, of logins, and of responses that mean that a message was dropped."""

from __future__ import annotations

import base64
import json

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.cli.hosts.monitoring import notify
from orchestr8.errors import Unavailable
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.formats import FORMATS
from orchestr8.master.notifications.responses import check_response
from orchestr8.master.notifications.webhooks import build_request
from orchestr8.util.log_excerpt import log_excerpt
from tests.support.notifications.channels import DISCORD, ENVELOPE, HOOK, NTFY, TEAMS, TELEGRAM, notice_of, parsed

LINE = "warning: pod a/p0: it is odd. Next: wait"


def request_to(url, notice=None, **keys):
    return build_request(parsed({"url": url, **keys}), notice or notice_of("it is odd"), ENVELOPE)


def utf16_length(text):
    return len(text.encode("utf-16-le")) // 2


@pytest.mark.parametrize(
    ("url", "requested", "expected"),
    [
        (HOOK["url"], "", "json"),
        (HOOK["url"], "Teams", "teams"),
        (DISCORD, "", "discord"),
        (DISCORD, "json", "json"),
        (f"{DISCORD}/slack", "", "json"),
        ("https://relay.example.org/api/v10/webhooks/1/KEY?thread_id=2", "", "discord"),
        ("https://home.example.org/api/webhook/KEY", "", "json"),
        (TEAMS, "", "teams"),
        (TEAMS, "text", "teams"),
        ("https://a.1b.environment.api.powerplatform.com:443/powerautomate/automations/direct/KEY", "", "teams"),
        ("https://logic.azure.com.example.org/KEY", "", "json"),
        (NTFY, "", "ntfy"),
        ("https://ntfy.example.org/KEY", "", "ntfy"),
        (f"{NTFY}?template=yes&message={{{{.text}}}}", "", "json"),
        (TELEGRAM, "", "telegram"),
        ("http://bots.example.org:8081/bot1%3AKEY/sendmessage?chat_id=@ops", "", "telegram"),
    ],
)
def test_format_is_detected_from_the_url_unless_it_is_set(url, requested, expected):
    assert parsed({"url": url, "format": requested}).format == expected


def test_the_command_offers_every_format():
    (option,) = (each for each in notify.add.params if each.name == "format_")
    assert tuple(option.type.choices) == FORMATS


def test_discord_is_asked_to_confirm_and_to_mention_nobody():
    request = request_to(f"{DISCORD}?wait=false&thread_id=7")
    assert request.path == "/api/webhooks/1/KEY?thread_id=7&wait=true"
    assert json.loads(request.body) == {
        "content": f"orchestr8 on m1: 1 new problem\n```\n{LINE}\n```\n{ENVELOPE.page}",
        "allowed_mentions": {"parse": []},
        "flags": 4,
    }


@pytest.mark.parametrize("requested", ["", "text", "json"])
def test_a_workflow_always_gets_a_card_and_keeps_the_fields_of_its_format(requested):
    request = request_to(TEAMS, format=requested)
    body = json.loads(request.body)
    (attachment,) = body["attachments"]
    assert (body["type"], attachment["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    assert attachment["content"]["type"] == "AdaptiveCard"
    assert attachment["content"]["body"][1:] == [
        {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": LINE}]}
    ]
    assert LINE in body["text"] and ("opened" in body) == (requested == "json")
    assert TEAMS.endswith(request.path)


def test_telegram_gets_its_chat_and_an_entity_instead_of_markup():
    request = request_to(
        f"{TELEGRAM}&message_thread_id=5&parse_mode=HTML&disable_notification=true", notice_of("😀_*[")
    )
    line = "warning: pod a/p0: 😀_*[. Next: wait"
    assert request.path == "/bot1:KEY/sendMessage?disable_notification=true"
    assert json.loads(request.body) == {
        "chat_id": "-100",
        "message_thread_id": 5,
        "text": f"orchestr8 on m1: 1 new problem\n{line}\n{ENVELOPE.page}",
        "entities": [{"type": "pre", "offset": 31, "length": len(line) + 1}],
        "link_preview_options": {"is_disabled": True},
    }
    assert "entities" not in json.loads(request_to(TELEGRAM, Notice(is_test=True)).body)


def test_ntfy_raises_the_priority_of_a_failure_unless_the_url_sets_one():
    ((id_, warning),) = notice_of("it is odd").opened.items()
    failure = Notice(opened={id_: msgspec.structs.replace(warning, severity="failure")})
    requests = request_to(NTFY), request_to(NTFY, failure), request_to(f"{NTFY}?priority=low", failure)
    assert [each.headers.get("X-Priority") for each in requests] == [None, "high", None]


@settings(max_examples=40, deadline=None, derandomize=True)
@given(st.text('x@"\\😀é語`', min_size=1, max_size=3), st.integers(1, 90), st.integers(1, 150))
def test_every_message_is_within_the_limit_of_its_service(word, repeats, count):
    notice = notice_of(*[word * repeats] * count)
    notice = msgspec.structs.replace(notice, logs=dict.fromkeys(notice.opened, [word * repeats] * 10))
    texts = {
        "discord": json.loads(request_to(DISCORD, notice).body)["content"],
        "slack": json.loads(request_to(f"{DISCORD}/slack", notice).body)["text"],
        "telegram": json.loads(request_to(TELEGRAM, notice).body)["text"],
        "ntfy": request_to(NTFY, notice).body.decode(),
        "teams": json.dumps(json.loads(request_to(TEAMS, notice).body)["attachments"], ensure_ascii=False),
    }
    assert max(utf16_length(texts["discord"]), utf16_length(texts["slack"])) <= 2000
    assert utf16_length(texts["telegram"]) <= 4096
    assert len(texts["ntfy"].encode()) < 4096
    assert max(2 * utf16_length(texts["teams"]), len(request_to(TEAMS, notice).body)) < 28_000
    for text in texts.values():
        listed = text.count("warning: ")
        assert listed > 0 and (listed == count or f"and {count - listed} more" in text)


@pytest.mark.parametrize(
    ("keys", "login"),
    [
        ({"url": "https://jo:KEY@example.org/a"}, b"jo:KEY"),
        ({"url": "https://jo%40x:KEY%2F%ff:@+@example.org/a"}, b"jo@x:KEY/\xff:@+"),
        ({"url": "https://:KEY@example.org/a"}, b":KEY"),
        ({"url": "https://KEY@example.org/a"}, b"KEY:"),
        ({"url": "https://jo@example.org/a", "password": "KEYé\n"}, "jo:KEYé".encode()),
    ],
)
def test_a_login_is_sent_as_basic_authorization_and_is_absent_from_reprs(keys, login):
    request = request_to(**keys)
    assert (request.path, request.headers["Authorization"]) == ("/a", f"Basic {base64.b64encode(login).decode()}")
    assert "Authorization" not in request_to(HOOK["url"]).headers
    assert "KEY" not in repr((parsed(keys), parsed(HOOK), request_to(HOOK["url"])))


@pytest.mark.parametrize(
    ("url", "status", "body", "error"),
    [
        (HOOK["url"], 200, b"ok", ""),
        (HOOK["url"], 200, b'{"errcode": 0}', ""),
        (HOOK["url"], 200, b"[" * 60_000, ""),
        (HOOK["url"], 200, b'{"a": "\xff"}', ""),
        (HOOK["url"], 200, b'{"ok": false, "error": "KEY"}', "dropped the message"),
        (HOOK["url"], 200, b'{"errcode": 310000}', "dropped the message"),
        (HOOK["url"], 200, b"Webhook message delivery failed with error: KEY", "dropped the message"),
        (HOOK["url"], 400, b"KEY", "set --format to one of json, text, discord"),
        (HOOK["url"], 401, b"", "https://USER:PASSWORD@HOST/PATH"),
        (DISCORD, 200, b'{"id": "1"}', ""),
        (DISCORD, 200, b"<html>KEY", "did not confirm"),
        (DISCORD, 400, b'{"code": 220001}', "add ?thread_id=ID"),
        (DISCORD, 404, b'{"code": 10015}', "the webhook does not exist"),
        (DISCORD, 429, b'{"retry_after": 1}', "rate limit"),
        (TEAMS, 202, b"", ""),
        (NTFY, 200, b"<html>KEY", "did not confirm"),
        (TELEGRAM, 200, b'{"ok": true, "result": {}}', ""),
        (TELEGRAM, 200, b"", "did not confirm"),
        (TELEGRAM, 400, b'{"ok": false, "description": "KEY"}', "check chat_id"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_dropped_message_is_an_error_that_does_not_quote_the_response(url, status, body, error):
    if not error:
        assert check_response(parsed({"url": url}), request_to(url), status, body) == ""
        return
    with pytest.raises(Unavailable) as raised:
        check_response(parsed({"url": url}), request_to(url), status, body)
    assert error in raised.value.message and "KEY" not in raised.value.message


@pytest.mark.parametrize(("url", "format_"), [(DISCORD, ""), (HOOK["url"], "text"), (TEAMS, ""), (TELEGRAM, "")])
def test_log_lines_stay_text_and_the_last_one_is_kept(url, format_):
    log = ("x" * 900 + "\n") * 50 + "\x1b[31m```<!here> @everyone\x07\rfailure: the end\n"
    notice = notice_of("it is odd")
    notice = msgspec.structs.replace(notice, logs=dict.fromkeys(notice.opened, log_excerpt(log.encode())))
    body = request_to(url, notice, format=format_).body.decode()
    assert "| '''" in body and "| failure: the end" in body
    assert not any(each in body for each in ("<!here>", "@everyone", "\\u001b", "\\u0007", "x" * 201))
