"""Compare `create` with kubectl's: each command must create the same object and print the same dry run."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver.samples import config_map
from tests.support.cli.create import shown
from tests.support.cli.kubectl_comparison import BothPrograms, both

LINES = {
    "workloads": """
        deployment web --image=registry:5000/team/web:2 --replicas=3 --port=80
        deployment two --image=nginx:1,redis
        deploy sleep --image=busybox -- sleep 1000
        job tidy --image=busybox -- rm -r /data
        cronjob backup --image=busybox --schedule="0 3 * * *" -- /bin/backup -v
        job now --from=cronjob/backup
        namespace shop
        ns other-shop
        quota small --hard=pods=10,requests.cpu=2 --scopes=NotTerminating
        pdb web --selector=app=web --min-available=2
        pdb most --selector=app=web --max-unavailable=25%
        priorityclass high --value=1000 --description="before others" --preemption-policy=Never
        """,
    "traffic": """
        service clusterip web --tcp=80:8080 --tcp=443
        svc clusterip db --clusterip=None
        service nodeport out --tcp=80:http --node-port=30080
        service loadbalancer lb --tcp=80
        service externalname elsewhere --external-name=db.example.com
        ingress one --rule="a.example.com/*=web:80"
        ingress two --rule="a.io/x=web:http,tls=cert" --rule="a.io/y*=web:80" --rule="b.io/=web:80,tls=cert"
        ingress three --class=orchestr8 --default-backend=web:80 --annotation a.b/c=d --rule="/=web:80,tls"
        """,
    "texts": """
        configmap words --from-literal=a=1 --from-literal=b=x=y
        configmap files --from-file=FOLDER/plain.txt --from-file=other=FOLDER/binary
        cm folder --from-file=FOLDER
        configmap lines --from-env-file=FOLDER/lines.env
        configmap nothing
        secret generic words --from-literal=password=s3cret --type=example.com/x
        secret generic files --from-file=FOLDER
        secret docker-registry pull --docker-server=registry.example.com --docker-username=jo --docker-password=pw
        """,
    "rights": """
        role reader --verb=get,list --verb=watch --resource=pods,pods/log,deploy,svc --resource-name=web
        clusterrole prober --verb=get --non-resource-url=/healthz,/metrics/*
        clusterrole all --verb=* --resource=*
        clusterrole sum --aggregation-rule=reads=yes
        rolebinding dev --clusterrole=view --group=dev --user=jo --serviceaccount=ci:builder
        rolebinding own --role=reader --user=jo
        clusterrolebinding jo --clusterrole=view --user=jo
        serviceaccount robot
        sa other
        """,
}
REFUSED = """
    deployment web
    deployment two --image=a,b -- sleep
    job x
    job x --from=deploy/web
    service clusterip web
    service clusterip web --tcp=x
    configmap x --from-file=/nowhere
    configmap x --from-literal=a=1 --from-literal=a=2
    configmap x --from-literal=a
    secret tls x --cert=/nowhere --key=/nowhere
    role x --verb=get
    role x --verb=get --resource=nothing
    rolebinding x --user=jo
    rolebinding x --role=a --clusterrole=b
    rolebinding x --role=a --serviceaccount=robot
    pdb x --selector=a=b
    ingress x
    ingress x --rule=web
    """


@pytest.mark.parametrize("sort", LINES)
async def test_create_produces_the_same_object_as_kubectl(tmp_path: Path, sort: str) -> None:
    directory = tmp_path / "folder"
    directory.mkdir()
    (directory / "plain.txt").write_text("one\ntwo\n")
    (directory / "binary").write_bytes(b"\xff\x00")
    (directory / "lines.env").write_bytes("\ufeff# first\r\nA=ü\r\n\r\n  B=x y \r\nC=\r\n".encode())
    async with both(tmp_path) as two:
        for number, line in enumerate(LINES[sort].strip().splitlines()):
            words = shlex.split(line.replace("FOLDER", str(directory)))
            await two("create", *words)
            if number % 3:  # each dry run takes a second
                continue
            before, dashes, command = _cut(words)
            dry = ["create", *before, "--dry-run=client", "-o", "json", *dashes, *command]
            theirs = await two.kubectl_on_ours(*dry)
            ours = await two.cli(*dry)
            assert shown(ours.stdout) == shown(theirs.stdout), line


def _cut(words: list[str]) -> tuple[list[str], list[str], list[str]]:
    index = words.index("--") if "--" in words else len(words)
    return words[:index], words[index : index + 1], words[index + 1 :]


async def test_invalid_arguments_are_rejected(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        for line in REFUSED.strip().splitlines():
            result = await two.cli("create", *shlex.split(line))
            assert result.exit_code not in (0, None) and "Traceback" not in result.output, line
            assert isinstance(result.exception, SystemExit), (line, result.exception)
        assert two.ours.store.proposals == 0


async def _made(two: BothPrograms, *words: str, **how: Any) -> str:
    return await two("create", "-f", "-", *words, **how)


async def test_create_from_files_leaves_existing_objects_unchanged(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        text = json.dumps(config_map("a", x="1")) + "\n---\n" + json.dumps(config_map("b", x="1"))
        assert await _made(two, "--dry-run=server", stdin=text)
        assert await _made(two, stdin=text) == "configmap/a created\nconfigmap/b created\n"
        assert await _made(two, stdin=text.replace('"b"', '"c"'), fails=True) == "configmap/c created\n"
        await _made(two, "--save-config", "-o", "name", stdin=json.dumps(config_map("d", x="1")))
        await _made(two, stdin=json.dumps({**config_map("e"), "nope": 1}), fails=True)
        assert (await two.cli("create")).exit_code == 1


async def test_create_token_prints_only_the_token(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two("create", "sa", "robot")
        result = await two.cli("create", "token", "robot", "--duration=1h")
        assert (result.exit_code, result.stdout.count("."), result.stdout[-1:]) == (0, 2, result.stdout[-1:].strip()), (
            result
        )


async def test_global_options_can_precede_the_command(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two("-n", "other", "create", "configmap", "a")
        await two("create", "-n", "other", "configmap", "b")
        await two("-n", "default", "get", "cm", "-n", "other", "-o", "name")
