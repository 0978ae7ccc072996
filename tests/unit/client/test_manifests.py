import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.client.manifests import ManifestError, parse, read

WEB = b"""\
apiVersion: v1
kind: ConfigMap
metadata: {name: a}
---
# a comment, then another object

apiVersion: v1
kind: ConfigMap
metadata:
  name: b
  namespace: prod
"""


def test_each_object_knows_its_file_and_line():
    manifests = parse(WEB, "web.yaml")
    assert [(each.where, each.name, each.namespace) for each in manifests] == [
        ("web.yaml:1", "a", ""),
        ("web.yaml:7", "b", "prod"),
    ]


def test_json_is_read_too():
    (manifest,) = parse(b'{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}', "a.json")
    assert (manifest.api_version, manifest.kind, manifest.name) == ("v1", "Pod", "a")


def test_list_is_expanded_into_its_items():
    text = b"apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Pod, metadata: {name: a}}\n"
    assert [each.where for each in parse(text, "l.yaml")] == ["l.yaml:1, items[0]"]


def test_dates_and_keys_are_read_as_strings():
    text = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {8080: 2024-01-01, true: x}\n"
    assert parse(text, "c.yaml")[0].document["data"] == {"8080": "2024-01-01", "true": "x"}


JSON = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "%s"}}'


FORMS = {
    "several JSON objects": (JSON % "a" + JSON % "b" + "\n\n" + JSON % "c", ["a:1", "b:1", "c:3"]),
    "JSON, then YAML": (JSON % "a" + "\n---\n" + WEB.decode(), ["a:1", "a:3", "b:9"]),
    "YAML, then JSON": (WEB.decode() + "---\n" + JSON % "c" + "\n", ["a:1", "b:7", "c:13"]),
    "joined Windows files": ("\ufeff" + f"{JSON % 'a'}\r\n---\r\n\ufeff{JSON % 'b'}\r\n", ["a:1", "b:3"]),
    "an old Mac": (WEB.decode().replace("\n", "\r"), ["a:1", "b:7"]),
    "an object on the line of ---": (f"--- {JSON % 'a'}\n--- {JSON % 'b'}", ["a:1", "b:2"]),
    "directives": (f"%YAML 1.1\n---\n{JSON % 'a'}\n...\n", ["a:3"]),
    "comments between": (f"# x\n---\n# y\n---\n{JSON % 'a'}\n---\n# z", ["a:5"]),
    "a list of nothing": ("apiVersion: v1\nkind: List\nitems:\n", []),
}


@pytest.mark.parametrize("form", FORMS)
def test_multi_document_layouts_are_parsed(form):
    text, expected = FORMS[form]
    read = parse(text.encode(), "x")
    assert [f"{each.name}:{each.where.partition(':')[2]}" for each in read] == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_mark_is_ignored(encoding):
    assert parse(WEB.decode().encode(encoding), "x") == parse(WEB, "x")


def test_json_surrogate_pair_is_one_character():
    text = JSON.replace("%s", r"\ud83d\ude42").encode()
    assert parse(text, "x.json")[0].name == "\U0001f642"


STRANGERS = {
    "compose.yaml": ("services:\n  web: {image: nginx}\n", "Compose file: .*`orchestr8 compose -f compose.yaml up"),
    "shop/kustomization.yaml": ("resources: [web.yaml]\n", r"`orchestr8 kubectl kustomize \S*shop \|"),
    "k.yaml": ("apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n", "kubectl kustomize"),
    "chart/Chart.yaml": ("apiVersion: v2\nname: web\nversion: 1.0.0\n", "`helm install NAME chart`"),
    "chart/values.yaml": ("replicaCount: 1\n", "helm install NAME CHART -f chart/values.yaml"),
    "chart/templates/web.yaml": ("apiVersion: v1\n{{- if .Values.x }}\nkind: Pod\n{{- end }}\n", "helm template"),
    "Dockerfile": ("# syntax=docker/dockerfile:1\nARG V=1\nFROM debian:$V\nRUN a: b\n", "orchestr8 deploy"),
    "config": ("apiVersion: v1\nkind: Config\nclusters: []\n", "a kubeconfig.*`--kubeconfig config`"),
    "blob/main/web.yaml": ("\n<!DOCTYPE html>\n<html lang=en>{{ x }}\n", "a web page, .* the raw file"),
    "web.rtf": ("{\\rtf1\\ansi apiVersion: v1\\\nkind: Pod}", "save it as plain text"),
    "web.nomad": ('job "web" {\n  group "a" {}\n}\n', "a Nomad job"),
}


@pytest.mark.parametrize("name", STRANGERS)
def test_file_for_another_tool_is_recognized(name):
    text, message = STRANGERS[name]
    with pytest.raises(ManifestError, match=message):
        parse(text.encode(), name)


def test_empty_documents_are_skipped():
    assert parse(b"---\n---\n# nothing\n", "e.yaml") == []


BROKEN = {
    "not YAML": (b"apiVersion: v1\nkind: [\n", r"x\.yaml:3: "),
    "tab": (b"a:\n\tb: 1\n", r"x\.yaml:2: a tab is not allowed here: YAML requires spaces"),
    "tab after text": (b"a: b\n\tc: 1\n", r"x\.yaml:2: a tab"),
    "text": (b"hello", r"x\.yaml:1: expected an object .* found the string 'hello'"),
    "no quotes around a sign": (b"a:\n  b: @c\n", r"x\.yaml:2: .* starts with @"),
    "no quotes around *": (b"a: *.log\n", r"x\.yaml:1: .* starts with \*"),
    "no quotes around a colon": (b"a: b: c\n", r"x\.yaml:1: unexpected colon: quote"),
    "a quotation mark left open": (b'a: 1\nb: "c\nd: 1\n', r"x\.yaml:2: a quotation mark is not closed"),
    "indented by one": (b"a:\n  b: 1\n c: 1\n", r"x\.yaml:3: inconsistent indentation"),
    "copied from Markdown": (b"```yaml\n" + WEB + b"```\n", r"x\.yaml:1: ``` is a Markdown code fence"),
    "copied from a page": (WEB.replace(b": ", b":\xc2\xa0"), r"x\.yaml:1: a non-breaking or other special space"),
    "no kind": (b"apiVersion: v1\n", r"x\.yaml:1: kind is missing"),
    "no metadata": (b"apiVersion: v1\nkind: Pod\n", r"x\.yaml:1: metadata is missing"),
    "key twice": (b"apiVersion: v1\nkind: Pod\nkind: Job\n", r"x\.yaml:3: duplicate key 'kind'"),
    "bytes": (
        b"apiVersion: v1\nkind: Pod\nmetadata: {name: !!binary /w==}\n",
        r"x\.yaml:3: the !!binary value is not valid text",
    ),
    "two objects in one": (
        b"apiVersion: v1\nkind: Pod\napiVersion: v1\n",
        "two objects, separate them with a --- line",
    ),
    "UTF-16 cut off": (b"\xff\xfe\xff", "UTF-16 .* save it as UTF-8"),
    "UTF-16 without a mark": ("a: b".encode("utf-16le"), "save it as UTF-8"),
    "Latin-1": ("a: b\nc: ü".encode("latin1"), r"line 2 is not valid UTF-8 \(byte 0xfc\): save it as UTF-8"),
    "JSON with a key twice": (b'{"a": 1,\n"a": 2}', r"x\.yaml:2: duplicate key 'a'"),
    "half a character": (b'{"a": "\\ud83d"}', "invalid Unicode"),
    "infinity": (b"a: .inf\n", "not a valid JSON number"),
    "alias in itself": (b"a: &a [*a]\n", "the alias contains itself"),
    "too deep": (b"[" * 100_000 + b"]" * 100_000, "nested deeper than"),
    "long number": (b"a: " + b"1" * 5_000, "apiVersion is missing"),
    "python object": (b"a: !!python/object/apply:os.system [ls]\n", r"x\.yaml:1"),
}


@pytest.mark.parametrize(("text", "reason"), BROKEN.values(), ids=BROKEN.keys())
def test_a_broken_manifest_says_where_and_why(text, reason):
    with pytest.raises(ManifestError, match=reason):
        parse(text, "x.yaml")


def test_alias_bomb_is_rejected_before_it_expands():
    rows = [b"a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    for level in range(1, 12):
        rows.append(b"a%d: &a%d [%s]" % (level, level, b", ".join([b"*a%d" % (level - 1)] * 10)))
    with pytest.raises(ManifestError, match="check the aliases for mistakes"):
        parse(b"\n".join(rows), "bomb.yaml")


@pytest.mark.parametrize("separator", [b"\n", b"\n---\n"])
def test_alias_expansion_size_is_limited_across_documents(separator):
    head = b"apiVersion: v1\nkind: A\nmetadata: {}\n" * (b"-" in separator)
    parts = (head + b"a%d: &a %s\nb%d: [%s]" % (n, b"x" * 10_000, n, b"*a, " * 1_000) for n in range(2))
    with pytest.raises(ManifestError, match="aliases expand to more than 16 MiB"):
        parse(separator.join(parts), "long.yaml")


@pytest.mark.parametrize("begin", [b"\n" * 300_000, b"\n" * 3_000 + b"-" * 300_000], ids=["blank", "dashes"])
def test_error_after_a_long_prefix_is_found_without_backtracking(begin):
    with pytest.raises(ManifestError, match=r"^x\.yaml:"):
        parse(begin + b"\n[", "x.yaml")


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_manifest_error(data):
    try:
        parse(data, "x.yaml")
    except ManifestError as error:
        assert str(error).startswith("x.yaml")


def test_directory_manifests_are_read_in_order(tmp_path):
    (tmp_path / "sub").mkdir()
    for name in ("b.yaml", "a.yml", "sub/c.json"):
        (tmp_path / name).write_text('{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"}}')
    (tmp_path / "notes.txt").write_text("no manifest")
    assert [each.where.rpartition("/")[2] for each in read([str(tmp_path)])] == ["a.yml:1", "b.yaml:1"]
    assert len(read([str(tmp_path)], recursive=True)) == 3
    (tmp_path / "b.yaml").rename(tmp_path / "B.YAML")
    assert len(read([str(tmp_path)])) == 2


def test_directory_without_manifests_error_says_why(tmp_path):
    with pytest.raises(ManifestError, match=r"no \.yaml, \.yml or \.json files in this directory$"):
        read([str(tmp_path)])
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub" / "a.yaml").write_text("# later\n---\n")
    with pytest.raises(ManifestError, match=r"but its subdirectories have some: add -R"):
        read([str(tmp_path)])
    with pytest.raises(ManifestError, match=r"is empty or has only comments"):
        read([str(tmp_path)], recursive=True)


def test_url_is_downloaded():
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path == "/web.yaml" else 404)
            self.end_headers()
            self.wfile.write(WEB)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=lambda: [server.handle_request() for _ in range(2)], daemon=True).start()
        address = f"http://127.0.0.1:{server.server_port}"
        assert [each.name for each in read([f"{address}/web.yaml"])] == ["a", "b"]
        with pytest.raises(ManifestError, match=r"/no\.yaml: download failed: Not Found"):
            read([f"{address}/no.yaml"])


def test_missing_file_error_names_the_path():
    with pytest.raises(ManifestError, match=r"nowhere\.yaml: No such file"):
        read(["nowhere.yaml"])
