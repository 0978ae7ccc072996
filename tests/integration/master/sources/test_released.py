"""Test that the latest release, as a master during an upgrade, leaves alone the sources that it would misapply."""

import json
import subprocess
import sys

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.master.access.identity import IssuedLogin
from orchestr8.master.sources import record
from tests.cluster.faults import previous
from tests.support.apiserver.samples import config_map
from tests.support.sources import SOURCES

# Reads each record as the release does, and prints it as the release would write it back.
RELEASE = """if True:
    import json, sys, msgspec
    from orchestr8.api.config import ConfigMap
    from orchestr8.master.sources import record
    assert not hasattr(record, "JobRun")

    class View:
        def get(self, kind, namespace, name):
            return ConfigMap(data=records[name])

    records = json.load(sys.stdin)
    sources = filter(None, (record.read(View(), record.TOPIC._replace(name=name)) for name in records))
    print(msgspec.json.encode({each.name: each for each in sources}).decode())
"""


async def test_release_sees_only_plain_sources_and_its_records_still_work(leader, programs, tmp_path):
    api = leader.api
    leader.repository.commit({"app/Kustomization": {"resources": ["c.yaml"]}, "app/c.yaml": config_map("c")})
    await leader.add(path="a.yaml")
    await leader.add("rendered", "app")
    for name, options in {"tag": {"tag": "v*"}, "values": {"values": ["v"]}, "sops": {"decryptionSecret": "s"}}.items():
        await api.request("PUT", f"{SOURCES}/default/{name}", {"url": leader.repository.url, **options})
    records = {each.metadata.name: each.data for each in api.store.view().list(ConfigMap, "kube-system")}
    previous.extract_source(tmp_path / "release", previous.LATEST_ARCHIVE)
    command = [sys.executable, "-c", RELEASE]
    seen = json.loads(subprocess.check_output(command, input=json.dumps(records).encode(), cwd=tmp_path / "release"))
    assert list(seen) == ["shop"] and len(records) == 5
    path = f"/api/v1/namespaces/kube-system/configmaps/{record.key_of('default', 'shop').name}"
    patch = {"data": {"source.json": json.dumps(seen["shop"])}}
    await api.request("PATCH", path, patch, content_type="application/merge-patch+json")
    leader.begin_term()
    assert not (await leader.sync({"a.yaml": config_map("new")})).error and set(leader.maps()) == {"c", "new"}


async def test_release_reads_a_record_with_a_login_and_a_sealed_error(leader, tmp_path):
    await leader.add()
    source, replace = record.read(leader.api.store.view(), record.key_of("default", "shop")), msgspec.structs.replace
    newer = replace(
        source,
        owner=replace(source.owner, login=IssuedLogin("https://id.example.org", 100)),
        status=replace(source.status, sealed_error=b"sealed"),
    )
    previous.extract_source(tmp_path / "release", previous.ARCHIVE.with_name("961f5a10.tar.xz"))
    script = """if True:
        import sys, msgspec
        from orchestr8.master.sources import record
        sys.stdout.buffer.write(msgspec.json.encode(record._decode(sys.stdin.read())))
    """
    command = [sys.executable, "-c", script]
    rewritten = subprocess.check_output(command, input=msgspec.json.encode(newer), cwd=tmp_path / "release")
    expected = replace(source, owner=replace(source.owner, is_login_known=False))
    assert msgspec.json.decode(rewritten, type=record.Source) == expected
