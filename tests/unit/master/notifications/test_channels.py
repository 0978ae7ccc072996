"""Tests of notification channels: settings, the addresses that a namespace may use, and escaping of user text."""

from __future__ import annotations

import contextlib
import email
import email.policy
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.master.notifications import message, webhooks
from orchestr8.master.notifications.channels import channels
from orchestr8.master.policy.address_guard import cluster_guard
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.util.addresses import parse_address
from tests.support.master.status import holding
from tests.support.notifications.channels import ENVELOPE, HOOK, MAIL, TELEGRAM, notice_of, parsed, secret
from tests.support.problems.listing import NOW, made

LOUD = "```\n<!channel> @everyone <@U1> [x](https://example.org) \x1b[2J\u202e\r\nBcc: all@example.org"


@pytest.mark.parametrize(
    ("keys", "start"),
    [
        ({}, "url: use https://"),
        ({"url": "file:///KEY"}, "url: use https://"),
        ({"url": "https://example.org/KEY\r\nHost: other"}, "url: use https://"),
        ({"url": "https://example.org:99999/KEY"}, "url: invalid host or port"),
        ({"url": "https://jo:KEY/1@example.org"}, "url: invalid host or port; in a username or password, write /"),
        ({"url": "https://jo:1#KEY@example.org"}, "url: in a username or password"),
        ({"url": "https://jo:/KEY@example.org"}, "url: in a username or password"),
        ({"url": "https://jo:KEY@example.org", "password": "KEY"}, "password: is also in the URL"),
        ({"url": "https://a%3AKEY@example.org"}, "username: must not contain a colon"),
        ({"url": "https://ntfy.sh"}, "url: ntfy needs a topic"),
        ({"url": "https://api.telegram.org/bot1:KEY/sendMessage"}, "url: Telegram needs a bot and a chat"),
        ({"url": "https://api.telegram.org/bot1:KEY/getMe?chat_id=1"}, "url: Telegram needs a bot and a chat"),
        ({"url": f"{TELEGRAM}&message_thread_id=KEY"}, "url: message_thread_id must be a number"),
        (HOOK | {"format": "KEY"}, "format: must be json, text, discord, teams, ntfy, telegram or heartbeat"),
        (MAIL | {"url": "smtp+plain://jo:KEY@a"}, "url: a password is never sent"),
        (HOOK | {"to": "ops@example.org"}, "to: not allowed"),
        (HOOK | {"severty": "failure"}, "severty: unknown key"),
        (HOOK | {"severity": "all"}, "severity: must be warning or failure"),
        (HOOK | {"namespaces": "bank"}, "namespaces: not allowed"),
        (HOOK | {"ca.crt": "KEY"}, "ca.crt: must contain PEM certificates"),
        (MAIL | {"to": "ops"}, "to: must be 1 to 20"),
        (MAIL | {"from": "a@example.org\nBcc: b@example.org"}, "from: must be a single"),
        (MAIL | {"password": "KEY"}, "username: username and password must be set"),
        (MAIL | {"url": "smtp+plain://a", "username": "jo", "password": "KEY"}, "url: a password is never sent"),
    ],
)
def test_invalid_settings_are_rejected_without_revealing_values(keys, start):
    with pytest.raises(BadRequest) as refused:
        parsed(keys, "shop")
    assert refused.value.message.startswith(start) and "KEY" not in refused.value.message


def test_bom_line_endings_and_url_case_are_normalised():
    assert parsed(
        {key: f"\ufeff{text}\r\n" for key, text in MAIL.items()} | {"url": "SMTP://Mail.example.org:587/"}
    ) == parsed(MAIL)


def test_invalid_or_excess_channel_is_reported_in_its_namespace():
    many = [secret(f"c{number:02}") for number in range(limits.CHANNELS_PER_NAMESPACE + 1)]
    view = holding(*many, secret("odd", "bank", url="chat"), made("Secret", "other", type="Opaque"))
    assert sum(each.settings is not None for each in channels(view)) == limits.CHANNELS_PER_NAMESPACE
    assert [(each.hurts, each.cause.split(": ")[1]) for each in state_problems(view, NOW)] == [
        ("secret bank/odd", "url"),
        ("secret shop/c10", "shop already has 10 channels"),
    ]


@pytest.mark.parametrize(
    ("what", "addresses"),
    [
        ("special", "127.9.9.9 ::1 0.0.0.0 0.1.2.3 :: 169.254.1.1 fe80::1 224.0.0.1 ::ffff:127.0.0.1 64:ff9b::7f00:1"),
        ("hosts", "192.0.2.1 192.0.2.11 198.51.100.11 ::ffff:192.0.2.1 2002:c000:201::"),
        ("pod or Service", "10.70.3.4 10.96.0.1 fd70::5 fd96::7 203.0.113.7"),
        ("", "192.0.2.99 10.1.2.3 2001:db8::1"),
    ],
)
def test_guard_blocks_cluster_and_special_purpose_addresses(what, addresses):
    own = [{"type": "InternalIP", "address": "192.0.2.11"}, {"type": "ExternalIP", "address": "198.51.100.11"}]
    node = made("Node", "w1", spec={"podCIDRs": ["fd70::/64"]}, status={"addresses": own})
    served = made(
        "Service", spec={"clusterIPs": ["fd96::7"]}, status={"loadBalancer": {"ingress": [{"ip": "203.0.113.7"}]}}
    )
    guard = cluster_guard(holding(node, served), ["m1", "192.0.2.1"], ["10.70.0.0/16", "10.96.0.0/16"])
    for address in addresses.split():
        refusal = guard.refusal(parse_address(address))
        assert what in refusal and bool(what) == bool(refusal), address


@pytest.mark.parametrize(
    ("spec", "master", "is_blocked"),
    [
        ({}, "192.0.2.1", False),
        ({"network": {"externalIPRanges": ["0.0.0.0/0"]}}, "192.0.2.1", False),
        ({"network": {"externalIPRanges": ["198.51.100.0/24"]}}, "192.0.2.11", False),
        ({"security": {"defaults": "hardened"}}, "192.0.2.11", False),
        ({"network": {"externalIPRanges": ["203.0.113.0/24"]}}, "192.0.2.1", True),
        ({}, "192.0.2.11", False),
    ],
)
def test_a_service_cannot_block_a_server_by_naming_it_as_an_external_ip(spec, master, is_blocked):
    node = made("Node", "w1", status={"addresses": [{"type": "InternalIP", "address": "192.0.2.11"}]})
    claim = made("Service", spec={"externalIPs": ["203.0.113.7"]})
    guard = cluster_guard(holding(node, claim, made("ClusterSettings", "cluster", spec=spec)), [master], [])
    assert bool(guard.refusal(parse_address("203.0.113.7"))) == is_blocked


def test_container_output_cannot_inject_mentions_or_formatting():
    body = json.loads(webhooks.build_request(parsed(HOOK), notice_of(LOUD), ENVELOPE).body)
    head, opening, line, closing, page = body["text"].split("\n")
    assert (head, opening, closing, page) == ("orchestr8 on m1: 1 new problem", "```", "```", ENVELOPE.page)
    assert "everyone" in line and not any(each in line for each in ("`", "<", "@e", "@U", "\x1b", "\u202e", "\r"))
    assert body["opened"][0]["cause"] == LOUD
    mail = email.message_from_bytes(
        message.mail(parsed(MAIL), notice_of(LOUD), ENVELOPE).body, policy=email.policy.SMTP
    )
    assert (mail["Subject"], mail["Bcc"], mail.get_content_type()) == (head, None, "text/plain")
    assert "<!channel>" in mail.get_content() and "\x1b" not in mail.get_content()


def test_long_list_is_truncated_for_chat_with_a_remainder_count():
    body = json.loads(
        webhooks.build_request(parsed(HOOK | {"format": "text"}), notice_of(*["x " * 900] * 50), ENVELOPE).body
    )
    assert list(body) == ["text"] and len(body["text"]) < 2000
    assert f"and {50 - body['text'].count('warning: ')} more" in body["text"]


@settings(max_examples=150, deadline=None, derandomize=True)
@given(
    st.text("a.=?'%+-_@,\n ", max_size=6),
    st.text("aaa.-_[", min_size=1, max_size=4),
    st.text(sorted(set(LOUD + "\x85\u2028é.=")), max_size=30),
)
def test_accepted_addresses_always_produce_a_valid_email(local, domain, cause):
    with contextlib.suppress(BadRequest):
        accepted = parsed(MAIL | {"to": f"{local}@{domain}", "from": f"{local}@{domain}"})
        assert message.mail(accepted, notice_of(cause), ENVELOPE).body.startswith(
            f"From: {accepted.sender}\r\n".encode()
        )
