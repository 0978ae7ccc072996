"""Count the templates in a checkout's templates/compose that convert to objects which the API accepts."""

from __future__ import annotations

import re
import sys
from collections import Counter
from pathlib import Path

import msgspec
import trio

from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.project_request import ProjectRequest
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.compose import bundle, for_release
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.files import Options
from orchestr8.compose.inputs_digest import DigestKey
from orchestr8.compose.project import load, read_local
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.master.apiserver.object_client import ObjectClient, path_of
from tests.support.apiserver.local_api import Api


async def find_refusal(api: Api, file: Path, variables: dict[str, str]) -> str:
    try:
        project = load(Options([str(file)], "app", environ=variables))
        source = ProjectRequest(name="app", bundle=bundle.pack(project, BindSources("", read_local)))
    except ManifestError as error:
        return str(error)
    host = "app.example.org" if project.template and project.template.sites else ""
    release = ReleaseRequest(application=DeployOptions(name="app", image="", host=host), project=source)
    empty = {"live": [], "route_secrets": [], "imported": {}, "last_builds": {}, "now": "", "is_copy": False}
    request = for_release.ConversionRequest(release=release, key=DigestKey(b"key"), **empty)
    result = msgspec.json.decode(for_release.answer(msgspec.json.encode(request)), type=for_release.ConversionResult)
    for each in (*result.conversion.objects.objects, *result.conversion.site) if result.conversion else ():
        target = ObjectClient(api.deps, None).target(each["apiVersion"], each["kind"], "default", "")
        if (response := await api.call("POST", f"{path_of(target)}?dryRun=All", each)).status >= 300:
            return str(response.body)
    return result.error


async def main(directory: str) -> None:
    api, counts = Api(), Counter[str]()
    for file in sorted(Path(directory).iterdir()):
        variables: dict[str, str] = {}
        while required := re.search(r"variable (\w+) must be set", refusal := await find_refusal(api, file, variables)):
            variables[required[1]] = "1"
        counts["refused" if refusal else "converted with required variables" if variables else "converted"] += 1
        if refusal:
            print(f"{file.name}: {' '.join(refusal.split())}")
    print(dict(counts))


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
