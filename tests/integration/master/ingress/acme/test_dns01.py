"""Tests of DNS-01 with a real master, Pebble and Knot DNS, in a network namespace that has only a loopback link."""

from __future__ import annotations

import base64
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from orchestr8.master.ingress.acme.certificate_orders import RENEW_AT_ANNOTATION
from orchestr8.master.ingress.acme.dns01.state import STATE_SECRET
from orchestr8.pki.user_certificates import host_names
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.dashboard.lone_master import lone_master
from tests.cluster.lab.inside import entered
from tests.support.cli.fixtures import Cli
from tests.support.ingress.acme import dns_servers as servers
from tests.support.ingress.acme.dns_servers import TOKEN, TSIG_SECRET, tls_ingress, txt_values
from tests.support.problems.advice import fixes

pytestmark = pytest.mark.slow

SET = "certificate dns set"
RFC2136 = f"{servers.RFC2136_OPTIONS} --secret-file -"
CLOUDFLARE = f"{servers.CLOUDFLARE_OPTIONS} --secret-file -"
WRONG = base64.b64encode(b"a wrong credential").decode()


class DnsLab:
    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack = stack
        self.cloudflare = stack.enter_context(servers.dns_servers(directory))
        self.master = stack.enter_context(lone_master())
        self.master.environment |= {"HTTPS_PROXY": servers.PROXY, "SSL_CERT_FILE": str(directory / "ca.crt")}
        self.cli = Cli(None, self.master.directory / "admin", self.master.directory)
        self.stop_master()
        self.start_master()

    def stop_master(self) -> None:
        os.kill(self.master.pid, signal.SIGTERM)
        os.waitid(os.P_PID, self.master.pid, os.WEXITED | os.WNOWAIT)

    def start_master(self) -> None:
        with (self.master.directory / "log").open("a") as log:
            process = subprocess.Popen(
                [ORCHESTR8, "master", self.master.config], env=self.master.environment, stderr=log
            )
        self._stack.callback(self._stack.enter_context(process).terminate)
        self.master.pid = process.pid
        until(
            "the master is ready", lambda: not self.cli("get clustersettings cluster").exit_code, holds=bool, seconds=90
        )

    def get(self, arguments: str) -> Any:
        return json.loads(self.cli.ok(f"get {arguments} -o json --ignore-not-found") or "{}")

    def wait_for_certificate(self, secret: str, unlike: str = "") -> str:
        def chain() -> str:
            return base64.b64decode(self.get(f"secret {secret}").get("data", {}).get("tls.crt", "")).decode()

        found = until(f"{secret} has a new certificate", chain, holds=lambda pem: pem not in ("", unlike), seconds=120)
        self.wait_for_cleanup()
        return found

    def wait_for_cleanup(self) -> None:
        state = f"secret -n kube-system {STATE_SECRET}"
        until("no record or failure is left", lambda: self.get(state), holds=lambda found: not found, seconds=120)

    def wait_for_problem(self, reason: str, *, present: bool = True) -> Any:
        def problems() -> dict[str, Any]:
            return {each["reason"]: each for each in self.master.api().get("/orchestr8/v1/status")["problems"]}

        return until(reason, problems, holds=lambda found: (reason in found) == present, seconds=120).get(reason)

    def configuration(self) -> tuple[Any, set[str]]:
        secrets = {each for each in self.cli.ok("get secrets -n kube-system -o name").split() if "/acme-dns-" in each}
        return self.get("clustersettings cluster")["spec"]["ingress"]["acme"], secrets

    def secret_of(self, domain: str) -> str:
        return next(each["secretName"] for each in self.configuration()[0]["dns01"] if each["domain"] == domain)


@pytest.fixture(scope="module")
def dns_lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DnsLab]:
    directory, netns = tmp_path_factory.mktemp("dns"), f"o8-dns01-{os.getpid()}"
    with ExitStack() as stack:
        subprocess.run(["ip", "netns", "add", netns], check=True)
        stack.callback(subprocess.run, ["ip", "netns", "delete", netns], check=True)
        subprocess.run(["ip", "-n", netns, "link", "set", "lo", "up"], check=True)
        stack.enter_context(entered(netns))
        lab = DnsLab(stack, directory)
        lab.cli.ok("apply -f -", servers.acme_settings(directory))
        assert "--acme-directory" in lab.cli(f"{SET} home.test {RFC2136}", TSIG_SECRET).output
        lab.cli.ok(f"{SET} Home.Test. {RFC2136} --acme-directory {servers.DIRECTORY}", f"\ufeff{TSIG_SECRET}\r\n\r\n")
        lab.cli.ok(f"{SET} cloud.test {CLOUDFLARE} --skip-check", TOKEN)
        yield lab


@pytest.mark.program("Knot DNS", "ran its main job", "as the RFC 2136 server: serves the ACME challenge records")
def test_apex_wildcard_and_delegated_names_are_issued_and_renewed(dns_lab: DnsLab) -> None:
    # A wildcard CNAME matches the challenge of a.b, and that of alias has a CNAME of its own.
    hosts = ("home.test", "*.home.test", "a.b.home.test", "*.alias.home.test")
    dns_lab.cli.ok("apply -f -", tls_ingress("home", *hosts, "covered.home.test"))
    first = dns_lab.wait_for_certificate("home")
    assert set(host_names(first)) == set(hosts)
    # With a new account, the renewal cannot reuse the authorizations.
    dns_lab.cli.ok("delete secret -n kube-system orchestr8-acme-account")
    dns_lab.cli.ok(f"annotate secret home --overwrite {RENEW_AT_ANNOTATION}=2020-01-01T00:00:00Z")
    assert set(host_names(dns_lab.wait_for_certificate("home", unlike=first))) == set(hosts)
    assert txt_values("_acme-challenge.home.test") == ["foreign"]
    assert txt_values("target.home.test") == txt_values("_acme-challenge.a.b.home.test") == []


def test_challenge_can_be_delegated_to_another_zone(dns_lab: DnsLab) -> None:
    before = dns_lab.configuration()
    assert "at delegated.home.test" in dns_lab.cli.ok(f"{SET} delegated.locked.test {RFC2136}", TSIG_SECRET)
    assert "delegated.locked.test" in dns_lab.cli.ok("certificate dns list")
    assert "domain: delegated.locked.test" in dns_lab.cli.ok("certificate dns list -o yaml")
    dns_lab.cli.ok("certificate dns remove delegated.locked.test")
    assert dns_lab.configuration() == before and txt_values("delegated.home.test") == []


def test_unreachable_name_server_does_not_fail_the_challenge(dns_lab: DnsLab) -> None:
    dns_lab.cli.ok(f"{SET} blocked.test {RFC2136} --propagation-timeout 1s", TSIG_SECRET)
    dns_lab.cli.ok("certificate dns remove blocked.test")


@pytest.mark.parametrize(
    ("arguments", "credential", "message"),
    [
        ("home.test --secret-file -", WRONG, "secret of TSIG key acme"),
        ("home.test --secret-file -", f'key "acme" {{\nsecret "{WRONG}";', "must contain only"),
        ("home.test --nameserver 127.0.0.1:1", None, "can reach it over TCP"),
        (f"home.test --resolver {servers.HOME_DNS} --propagation-timeout 1s", None, "set a public resolver"),
        ("home.test --resolver router", None, "resolvers[0]"),
        ("home.test --remove-namespace default", None, "namespaces: Required"),
        ("home.test --provider cloudflare", None, "needs --provider and --secret-file"),
        (f"locked.test {RFC2136}", TSIG_SECRET, "that it may update the zone"),
        (f"loop.locked.test {RFC2136}", TSIG_SECRET, "_acme-challenge.loop.locked.test form a loop"),
    ],
    ids=["key", "key file", "server", "split horizon", "resolver", "namespaces", "provider", "zone", "loop"],
)
def test_bad_settings_change_nothing(dns_lab: DnsLab, arguments: str, credential: str | None, message: str) -> None:
    before = dns_lab.configuration()
    result = dns_lab.cli(f"{SET} {arguments}", credential)
    assert result.exit_code and message in " ".join(result.output.split()), result.output
    assert WRONG not in result.output and dns_lab.configuration() == before
    assert txt_values("_acme-challenge.home.test") == ["foreign"]


def test_only_administrators_can_run_the_check(dns_lab: DnsLab) -> None:
    with pytest.raises(Exception, match="cannot patch"):
        dns_lab.master.api("member").request("POST", "/orchestr8/v1/dns01-check", {})


@fixes("WildcardNotAllowed")
def test_namespace_needs_permission(dns_lab: DnsLab) -> None:
    cli = dns_lab.cli
    cli.ok("apply -n shop -f -", tls_ingress("team", "*.team.home.test"))
    problem = dns_lab.wait_for_problem("WildcardNotAllowed")
    assert not dns_lab.get("secret -n shop team")
    cli.ok(problem["remedy"].removeprefix("orchestr8 "))
    cli.ok("apply -n shop -f -", tls_ingress("mail", "mail.home.test"))
    for name in ("team", "mail"):
        dns_lab.wait_for_certificate(f"-n shop {name}")
    dns_lab.wait_for_problem("WildcardNotAllowed", present=False)

    # The CA would issue another certificate without any challenge, because its authorization is still valid.
    cli.ok(f"{SET} home.test --remove-namespace shop --skip-check")
    cli.ok("delete secret -n shop mail")
    events = until("the order fails", lambda: cli.ok("get events -n shop"), holds=lambda text: "be reused" in text)
    assert "--allow-namespace shop" in events and not dns_lab.get("secret -n shop mail")
    cli.ok("delete ingress -n shop team mail")


@fixes("DNSCredentialInvalid")
def test_missing_credential_is_reported(dns_lab: DnsLab) -> None:
    dns_lab.cli.ok(f"delete secret -n kube-system {dns_lab.secret_of('home.test')}")
    remedy = dns_lab.wait_for_problem("DNSCredentialInvalid")["remedy"]
    assert "does not exist" in dns_lab.cli("certificate dns check home.test").output
    dns_lab.cli.ok(remedy.removeprefix("orchestr8 ").replace("FILE", "-"), TSIG_SECRET)
    dns_lab.wait_for_problem("DNSCredentialInvalid", present=False)


def test_cloudflare_order_recovers_from_a_wrong_token_without_revealing_it(dns_lab: DnsLab) -> None:
    cli = dns_lab.cli
    cli.ok(f"{SET} cloud.test --secret-file - --skip-check", WRONG)
    assert len(dns_lab.configuration()[1]) == 2, "the replaced Secret is deleted"
    cli.ok("apply -f -", tls_ingress("cloud", "cloud.test", "*.cloud.test"))
    dns_lab.wait_for_problem("ChallengeRecordNotRemoved")
    report = cli("doctor --all --json").stdout
    assert "DNSChallengeFailed" in report
    for text in (report, cli.ok("get events"), (dns_lab.master.directory / "log").read_text()):
        assert "Bearer [redacted]" in text and not any(each in text for each in (WRONG, TOKEN, TSIG_SECRET))
    cli.ok(f'patch secret -n kube-system {dns_lab.secret_of("cloud.test")} -p {{"stringData":{{"secret":"{TOKEN}"}}}}')
    assert set(host_names(dns_lab.wait_for_certificate("cloud"))) == {"cloud.test", "*.cloud.test"}
    assert list(dns_lab.cloudflare.records) == ["foreign"]


def test_next_leader_removes_the_records_of_an_interrupted_order(dns_lab: DnsLab, monkeypatch) -> None:
    records = dns_lab.cloudflare.records
    monkeypatch.setattr(dns_lab.cloudflare, "propagates", False)
    dns_lab.cli.ok("apply -f -", tls_ingress("slow", "slow.cloud.test"))
    until("the record exists", lambda: len(records), holds=lambda count: count == 2, seconds=120)
    (child,) = subprocess.check_output(["pgrep", "-P", str(dns_lab.master.pid), "-f", "dns01"], text=True).split()
    assert not any(TOKEN in Path("/proc", child, name).read_text() for name in ("cmdline", "environ"))
    dns_lab.cli.ok("delete ingress slow")
    dns_lab.stop_master()
    assert len(records) == 2 and not Path("/proc", child).exists()
    dns_lab.start_master()
    dns_lab.wait_for_cleanup()
    assert list(records) == ["foreign"]
