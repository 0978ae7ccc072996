"""The life of a claim of an NFS class. The VM tests run it with a real server, and the lab with bind mounts."""

from __future__ import annotations

import json


def shared_claim(name):
    spec = {"storageClassName": "nas", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Ti"}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def check_backup_and_trash(cli, run, wait):
    """Use the claim ``photos``. ``run(script)`` runs a new pod that mounts it at /data; ``wait(what, poll)`` polls."""

    def trash(reason):
        items = json.loads(cli("volume", "list", "--deleted", "-o", "json"))["items"]
        return [each["entry"]["id"] for each in items if each["export"] and each["entry"]["origin"]["reason"] == reason]

    run("echo first >/data/f; ln -s f /data/link; chown 7:8 /data/f; chmod 600 /data/f")
    cli("volume", "backup", "photos")
    assert run("cat /data/f; echo second >/data/f") == "first"
    cli("volume", "restore", "photos", "--from", "latest", "--yes")
    assert run("cat /data/link; stat -c %u:%g:%a /data/f") == "first\n7:8:600"
    cli("volume", "restore", "photos", "--from", *trash("replaced"), "--yes")
    cli("delete", "pvc", "photos")
    wait("the data is in the trash", lambda: trash("deleted"))
    cli("revert", "pvc/photos", "--yes")
    assert run("cat /data/f") == "second"
    cli("volume", "purge", *trash("replaced"), "--yes")
    assert trash("replaced") == []
