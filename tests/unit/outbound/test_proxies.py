"""Test that the proxy variables mean what they mean to Go programs."""

import pytest

from orchestr8.config import ProxyEnvironment, proxy_environment
from orchestr8.outbound.proxies import HttpProxy, ProxyError, select_proxy


def test_upper_case_wins_and_each_scheme_has_its_own_variable():
    environment = proxy_environment({"HTTPS_PROXY": "a:1", "https_proxy": "b:2", "HTTP_PROXY": "", "http_proxy": "c"})
    assert select_proxy(environment, "https", "example.com", 443) == HttpProxy("a", 1)
    assert select_proxy(environment, "http", "example.com", 80) == HttpProxy("c", 80)
    assert select_proxy(environment, "smtp", "example.com", 25) is None
    assert select_proxy(proxy_environment({"HTTP_PROXY": "a:1"}), "https", "example.com", 443) is None


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("", ["localhost", "127.0.0.2", "::1", "::ffff:127.0.0.1"], ["example.com", "10.0.0.1"]),
        ("*", ["example.com", "10.0.0.1"], []),
        ("other, Example.com,", ["example.com", "a.EXAMPLE.com"], ["badexample.com", "example.com.org"]),
        (".example.com", ["a.example.com"], ["example.com"]),
        ("*.example.com", ["a.b.example.com"], ["example.com"]),
        ("a.com:443,b.com:8443", ["a.com"], ["b.com"]),
        ("10.0.0.0/8,fd00::/8,bad/cidr", ["10.1.2.3", "fd00::1"], ["11.0.0.1", "10.example.com"]),
        ("10.0.0.1,10.0.0.2:80,0.3", ["10.0.0.1"], ["10.0.0.2", "10.0.0.3"]),
        ("fd00::1,[fd00::2]:443,[fd00::3]:80", ["fd00:0::1", "fd00::2"], ["fd00::3"]),
    ],
)
def test_no_proxy(no_proxy, direct, proxied):
    environment = ProxyEnvironment(https_proxy="proxy:3128", no_proxy=no_proxy)
    assert [host for host in (*direct, *proxied) if select_proxy(environment, "https", host, 443)] == proxied


@pytest.mark.parametrize("value", ["socks5://a:1", "https://ann:secret@a", "http://ann:secret/x@a", "http://"])
def test_an_unusable_value_is_an_error_that_hides_the_password(value):
    with pytest.raises(ProxyError, match="HTTPS_PROXY is not supported in this form") as caught:
        select_proxy(ProxyEnvironment(https_proxy=value), "https", "example.com", 443)
    assert "secret" not in str(caught.value) and caught.value.__context__ is None
