"""Tests of link rewriting in HTML that is streamed in chunks of any size."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.master.apiserver.verbs.proxy.headers import AddressRewriter
from orchestr8.master.apiserver.verbs.proxy.html_links import HtmlLinkRewriter

FRONT = AddressRewriter("/proxy", frozenset(("10.70.0.2:80", "m1:6443")))
# URL as the pod writes it -> URL that clients must request
ADDRESSES = {
    "/a/b?c=/d#e": "/proxy/a/b?c=/d#e",
    "/": "/proxy/",
    "/proxy/a": "/proxy/a",
    "/proxying": "/proxy/proxying",
    "http://10.70.0.2:80/a": "/proxy/a",
    "https://m1:6443": "/proxy/",
    "//m1:6443?a": "/proxy/?a",
    "https://example.com/a": "https://example.com/a",
    "//example.com/a": "//example.com/a",
    "a/b": "a/b",
    "../a": "../a",
    "?a": "?a",
    "#a": "#a",
    "": "",
    "mailto:a@example.com": "mailto:a@example.com",
    "data:text/plain,/a": "data:text/plain,/a",
}
PAGE = b"""<!doctype html><html><head><title><a href="/in title"></title>
<link rel=stylesheet href=/style.css><SCRIPT SRC='/a.js'></SCRIPT><script>let a = '<img src="/a">' < 1</script>
<!-- <a href="/gone">not here</a> --><style>a{b:url(/c)}</style></head>
<body><a title="a > b" href = "/a&amp;b">1 < 2</a><a href="c">c</a><img alt='"' src="/\xff.png"/><abbr href="/x">
<form action="/send" data-action="/no"><input formaction=/other></form></body></html><!"""
EXPECTED = (
    PAGE.replace(b"=/style", b"=/proxy/style")
    .replace(b"'/a.js'", b"'/proxy/a.js'")
    .replace(b'"/a&amp;b"', b'"/proxy/a&amp;b"')
    .replace(b'"/\xff', b'"/proxy/\xff')
    .replace(b'"/send"', b'"/proxy/send"')
    .replace(b"=/other", b"=/proxy/other")
)


def passed(*pieces: bytes) -> bytes:
    page = HtmlLinkRewriter(FRONT.to_client_address)
    return b"".join(page.feed(piece) for piece in pieces) + page.finish()


@pytest.mark.parametrize(("inside", "outside"), ADDRESSES.items())
def test_pod_urls_are_rewritten_to_use_the_proxy(inside: str, outside: str) -> None:
    assert FRONT.to_client_address(inside) == outside


def test_only_urls_in_markup_are_rewritten() -> None:
    assert passed(PAGE) == EXPECTED


@given(st.lists(st.integers(0, len(PAGE)), max_size=20))
def test_chunk_boundaries_do_not_affect_the_result(cuts: list[int]) -> None:
    edges = [0, *sorted(cuts), len(PAGE)]
    assert passed(*(PAGE[start:end] for start, end in pairwise(edges))) == EXPECTED


@given(st.lists(st.sampled_from([b"<a", b" href=", b'"', b"'", b"/x", b">", b"<!--", b"-->", b"<script>", b"<"])))
def test_rewriter_only_ever_adds_prefixes(pieces: list[bytes]) -> None:
    assert passed(*pieces).replace(b"/proxy", b"") == b"".join(pieces)


def test_unterminated_tag_is_not_buffered_indefinitely() -> None:
    page = HtmlLinkRewriter(FRONT.to_client_address)
    assert page.feed(b"<a href='") == b""
    assert len(page.feed(b"x" * 100_000)) > 100_000
