"""What the source of a bind mount becomes, on the first run and on later ones from any machine."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from orchestr8.compose.bind_sources import BindNodes, BindSources, RecordedBinds, local_kinds
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.files import Options
from orchestr8.compose.pasted import load_pasted, pasted_sources
from orchestr8.compose.project import load, read_local
from orchestr8.manifests.manifest_text import ManifestError
from tests.support.compose.samples import find, pod

NODES = BindNodes(support_directories=True, names={"w1": "w1", "w2": "w2"})
OLD_NODES = BindNodes()


def run(directory, services, *, node="w1", here=True, deploy=True, live=(), nodes=NODES, files=(), **top):
    """Convert the project as a release does. ``services`` has the mounts of each service, or all of its keys."""
    directory.mkdir(exist_ok=True)
    for name in files:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text("text")
    keys = {name: each if isinstance(each, dict) else {"volumes": each} for name, each in services.items()}
    text = {"name": "shop", "services": {name: {"image": "app", **each} for name, each in keys.items()}, **top}
    (directory / "compose.yaml").write_text(json.dumps(text))
    project = load(Options([str(directory / "compose.yaml")], environ={"HOME": "/home/jo"}))
    kinds, recorded = local_kinds(project), RecordedBinds.of(live)
    return convert(project, BindSources(node, read_local, kinds, here and bool(node), deploy, recorded, nodes))


def mounts(conversion: ConvertedProject, service: str) -> dict[str, str]:
    """Describe each mount as ``claim NAME[/SUBPATH]``, ``in place PATH``, ``hostPath PATH`` or ``copy``."""
    spec, found = pod(conversion, service), {}
    volumes = {each["name"]: each for each in spec["volumes"]}
    for mount in spec["containers"][0]["volumeMounts"]:
        volume, below = volumes[mount["name"]], f"/{mount['subPath']}" if "subPath" in mount else ""
        if name := volume.get("persistentVolumeClaim", {}).get("claimName"):
            claim = next(each for each in conversion.claims if each["metadata"]["name"] == name)
            is_in_place = claim["spec"].get("storageClassName") == "host-directory"
            path = claim["metadata"]["annotations"].get("orchestr8.io/host-directory")
            found[mount["mountPath"]] = f"in place {path}{below}" if is_in_place else f"claim {name}{below}"
        else:
            found[mount["mountPath"]] = f"hostPath {volume['hostPath']['path']}" if "hostPath" in volume else "copy"
    return found


def selected_node(conversion: ConvertedProject, name: str) -> str | None:
    annotations = find(conversion, "PersistentVolumeClaim", name)["metadata"]["annotations"]
    return annotations.get("volume.kubernetes.io/selected-node")


@pytest.mark.parametrize("node", ["w1", ""])
@pytest.mark.parametrize("files", [(), ("data/.gitkeep",)])
def test_missing_or_empty_path_becomes_a_claim_and_stays_one(tmp_path, node, files):
    services = {"app": ["./data:/data"], "web": ["./data/public:/public:ro"]}
    first = run(tmp_path / "a", services, node=node, files=files)
    assert mounts(first, "app") == {"/data": "claim shop-data-dir"}
    assert mounts(first, "web") == {"/public": "claim shop-data-dir/public"}
    assert not first.warnings and "nodeSelector" not in pod(first, "app")
    assert "orchestr8.io/fill-from-image" not in json.dumps(first.objects)  # Docker does not fill a bind mount
    # Another checkout has run the project with Docker.
    later = run(tmp_path / "b", services, deploy=False, live=first.objects, files=["data/public/file"])
    assert later.objects == first.objects
    assert later.warnings == [
        "services.app.volumes: the files in ./data are not used, because it is the claim shop-data-dir"
    ]


def test_pasted_project_gets_claims():
    project = load_pasted("shop", "services: {app: {image: app, volumes: ['./data:/data']}}", "")
    assert mounts(convert(project, pasted_sources(project)), "app") == {"/data": "claim shop-data-dir"}


def test_other_directories_stay_in_place(tmp_path):
    written = [
        "./data:/data",
        "/srv/media:/media",
        "/srv/media/new:/new",
        "~/notes:/notes",
        "kept:/kept",
        "named:/named",
    ]
    volumes = {"kept": {"driver_opts": {"o": "bind", "type": "none", "device": "./kept"}}, "named": {}}
    services = {"app": written, "other": ["named:/named"]}
    result = run(tmp_path, services, files=["data/file"], volumes=volumes)
    assert mounts(result, "app") == {
        "/data": f"in place {tmp_path}/data",
        "/media": "in place /srv/media",
        "/new": "in place /srv/media/new",
        "/notes": f"in place {Path.home()}/notes",
        "/kept": f"in place {tmp_path}/kept",
        "/named": "claim named",
    }
    # The claims hold the pod, so that it can follow a restore to another node.
    assert "nodeSelector" not in pod(result, "app") and not result.warnings
    assert {selected_node(result, each["metadata"]["name"]) for each in result.claims} == {"w1"}
    sources = [next(iter(each.keys() - {"name"})) for each in pod(result, "app")["volumes"]]
    assert sources == ["persistentVolumeClaim"] * 5 + ["hostPath"] * 4
    assert mounts(run(tmp_path, {"app": ["./new:/new"]}, deploy=False), "app") == {"/new": f"in place {tmp_path}/new"}


@pytest.mark.parametrize("node", ["w1", ""])
def test_project_of_an_earlier_release_keeps_its_directories_from_any_machine(tmp_path, node):
    services = {"app": ["./data:/data", "./app/data:/more", "../shared:/shared"], "job": {"restart": "no"}}
    services["job"]["volumes"] = ["./data/seed:/seed"]
    (tmp_path / "srv").mkdir()
    old = run(on_node := tmp_path / "srv/shop", services, deploy=False, nodes=OLD_NODES)
    assert mounts(old, "app")["/data"] == f"hostPath {on_node}/data"
    running = {f"{on_node}/{each}": ["w1"] for each in ("data", "app/data")} | {f"{tmp_path}/srv/shared": ["w1"]}
    nodes = BindNodes(True, NODES.names, running)
    new = run(tmp_path / "laptop", services, node=node, here=False, live=old.objects, nodes=nodes)
    assert mounts(new, "app") == {
        "/data": f"in place {on_node}/data",
        "/more": f"in place {on_node}/app/data",
        "/shared": f"in place {tmp_path}/srv/shared",
    }
    assert mounts(new, "job") == {"/seed": f"in place {on_node}/data/seed"}
    assert {selected_node(new, each["metadata"]["name"]) for each in new.claims} == {"w1"}
    if node:  # the finished job does not run again
        assert new.services["job"][-1]["metadata"] == old.services["job"][-1]["metadata"]
    again = run(tmp_path / "third", services, node=node, here=False, live=new.claims)
    assert again.services == new.services


def test_push_does_not_reach_beyond_the_directories_in_use(tmp_path):
    old = run(tmp_path / "node", {"app": ["./data:/data", "./keys:/keys:ro"]}, files=["data/file", "keys/key"])
    services = {"app": [".:/all", "./data:/data", "./keys:/keys"]}
    pushed = run(tmp_path / "commit", services, node="", live=old.objects)
    assert mounts(pushed, "app") == {
        "/all": "copy",
        "/data": f"in place {tmp_path}/node/data",
        "/keys": "claim shop-keys-dir",
    }


def test_absolute_path_from_a_laptop_stays_on_the_node_that_runs_it(tmp_path):
    def place(*running):
        return run(tmp_path, {"db": ["/srv/db:/db"]}, node="", nodes=BindNodes(True, {}, {"/srv/db": list(running)}))

    assert selected_node(place("w2"), "shop-srv-db-dir") == "w2"
    assert selected_node(place(), "shop-srv-db-dir") is None
    with pytest.raises(ManifestError, match="db write to /srv/db on the nodes w1, w2"):
        place("w1", "w2")


def test_what_is_no_directory_of_data_stays_a_host_path(tmp_path):
    written = ["/var/run/dbus:/bus", "/etc/localtime:/etc/localtime", "/:/host:ro", "./acme.json:/acme", "./a:/a:ro"]
    services = {"app": [*written, "/mnt/fuse:/fuse:rslave"], "agent": {"volumes": ["/srv/b:/b"]}}
    services["agent"]["deploy"] = {"mode": "global"}
    result = run(tmp_path, services, files=["acme.json", "a/file"])
    assert not result.claims and pod(result, "app")["nodeSelector"] == {"kubernetes.io/hostname": "w1"}
    types = {each["hostPath"]["path"]: each["hostPath"].get("type") for each in pod(result, "app")["volumes"]}
    # If they are lost, the pod waits instead of getting an empty directory.
    assert (types[f"{tmp_path}/acme.json"], types[f"{tmp_path}/a"]) == ("File", "Directory")
    assert run(tmp_path / "laptop", services, here=False, live=result.objects).services == result.services


def test_converted_directory_stays_a_claim(tmp_path):
    services = {"app": ["./data:/data"]}
    (claim,) = run(tmp_path, services, files=["data/file"]).claims
    claim["spec"]["storageClassName"] = "disk"
    result = run(tmp_path, services | {"backup": [".:/project:ro"]}, live=[claim])
    assert mounts(result, "app") == {"/data": "claim shop-data-dir"} and "hostPath" not in str(pod(result, "app"))
    assert mounts(result, "backup") == {"/project": f"hostPath {tmp_path}", "/project/data": "claim shop-data-dir"}


def test_nested_paths_share_their_data(tmp_path):
    inner = run(tmp_path, {"db": ["./data/db:/db"]})
    both = run(tmp_path, {"db": ["./data/db:/db"], "app": ["./data:/data"]}, live=inner.objects)
    assert mounts(both, "db") == {"/db": "claim shop-data-db-dir"}
    assert mounts(both, "app") == {"/data": "claim shop-data-dir", "/data/db": "claim shop-data-db-dir"}
    seen_from_node = run(tmp_path, {"app": ["./data:/data"], "backup": [".:/project:ro"]})
    assert mounts(seen_from_node, "app") == {"/data": f"in place {tmp_path}/data"}


def test_similar_paths_get_different_claims(tmp_path):
    result = run(tmp_path, {"app": ["./a-b:/1", "./a/b:/2", "shop-c-dir:/3", "./c:/4"]}, volumes={"shop-c-dir": {}})
    assert len(set(mounts(result, "app").values())) == len(result.claims) == 4


def test_library_can_be_excluded(tmp_path):
    library = {"type": "bind", "source": "/srv/media", "target": "/media", "x-backup": False}
    (claim,) = run(tmp_path, {"app": [library]}).claims
    assert claim["metadata"]["annotations"]["orchestr8.io/backup"] == "false"
    with pytest.raises(ManifestError, match="/srv/media is backed up as a part of /srv"):
        run(tmp_path, {"app": [library, "/srv:/srv"]})
