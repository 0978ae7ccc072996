"""Keep an application's secret variables, and restart its pods when a Secret or ConfigMap of variables changes. Pure.

The application's own Secret gets a new name whenever a deployment changes it, so every revision keeps its values.
The values of `-e` have Secrets of their own, because an env file replaces neither them nor their precedence. Each
variable refers to the Secret of the deployment that last changed it.

The pod template holds a digest of all values. It is an HMAC whose key is in another Secret, because users who may only
view the template could otherwise test guesses of a password against it.
"""

from __future__ import annotations

import base64
import contextlib
import hmac
import json
import shlex
from collections.abc import Callable, Iterable, Iterator

import msgspec

from orchestr8.api.application import ApplicationSource
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import DEPLOYMENT_REVISION
from orchestr8.applications.facts import ApplicationFacts
from orchestr8.applications.names import digest as name_digest
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import (
    APPLICATION_LABEL,
    DATABASE_URL,
    DeployOptions,
    Document,
    annotations_of,
    main_container,
    set_annotation,
)

OWN_SECRET = "orchestr8.io/own-variables"  # on a pod template: the Secret's name; also a label of such Secrets
VALUES_INFIX = "-env-values-"  # in the name of a Secret with values of `-e`
PUBLIC_VARIABLES = "orchestr8.io/public-variables"  # on a pod template: the names that an Application's spec has set
VARIABLES_DIGEST = "orchestr8.io/variables-digest"  # on a pod template: REVISION:DIGEST
ENV_FILES = "orchestr8.io/env-files"  # on a Deployment or an Application: _EnvFiles as JSON
_FORMER_FILES_MAX = 32
_SECRET_FILES_MAX = 256
_KEY_DIGITS = 56  # of the random digits; the others are for a name
_REFERENCES = {
    "secretRef": "Secret",
    "secretKeyRef": "Secret",
    "configMapRef": "ConfigMap",
    "configMapKeyRef": "ConfigMap",
}


class _EnvFiles(msgspec.Struct, omit_defaults=True):
    """The absolute paths of the last env files, and a digest of their values, which reveals a later edit.

    The ``former`` files are no longer read, but still hold secrets. So do the ``secrets`` of an Application: the files
    of all its build secrets and of its project, relative to the deployed directory if they are in it. No undo or
    rollback changes that list.
    """

    paths: tuple[str, ...] = ()
    digest: str = ""
    former: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()

    def replaced(self, paths: tuple[str, ...], digest: str = "") -> str:
        """Return the annotation for the next env files."""
        former = tuple(each for each in dict.fromkeys((*self.paths, *self.former)) if each not in paths)
        record = _EnvFiles(paths, digest, former[:_FORMER_FILES_MAX], self.secrets)
        return msgspec.json.encode(record).decode() if paths or former or self.secrets else ""


def remembered_env_files(deployment: Document | None) -> tuple[str, ...]:
    """Return the paths of the last env files. Any user who may edit the Deployment can choose them."""
    return _env_files(deployment).paths


def all_env_files(deployment: Document | None) -> tuple[str, ...]:
    """Return the paths of the last and the former env files."""
    record = _env_files(deployment)
    return (*record.paths, *record.former)


def remembered_secret_files(application: Document | None, source: ApplicationSource) -> tuple[str, ...]:
    """Return the secret files of an Application's earlier deployments, the last of which had this ``source``."""
    return tuple(dict.fromkeys((*secret_files_of(source), *_env_files(application).secrets)))


def secret_files_of(source: ApplicationSource) -> list[str]:
    """Return the files of a source's --build-secret, and of a project's --env-file."""
    if source.upload is None:
        return []
    secrets = (each.partition(",src=")[2] for each in (source.build.secrets if source.build else ()))
    return [each for each in (*secrets, *(source.compose.env_files if source.compose else ())) if each]


def env_files_annotation(application: Document, paths: tuple[str, ...], secrets: Iterable[str]) -> dict[str, str]:
    """Return an Application's annotation with these env files, or else its present ones, and these secret files."""
    record = _env_files(application)
    record.secrets = tuple(dict.fromkeys(secrets))[:_SECRET_FILES_MAX]
    text = record.replaced(paths or record.paths)
    return {ENV_FILES: text} if text else {}


def keep_env_files(restored: Document, before: Document) -> None:
    """Keep the paths across a rollback. The digest stays that of the restored values, which are not an edit."""
    record = _env_files(before)
    set_annotation(restored, ENV_FILES, record.replaced(record.paths, _env_files(restored).digest))


def env_file_options(paths: tuple[str, ...]) -> str:
    return " ".join(f"--env-file {shlex.quote(each)}" for each in paths)


def secret_key(variable: str) -> str:
    """Return a valid key for a variable's value. The key DATABASE_URL would mark the Secret as a database's."""
    is_valid = variable != DATABASE_URL and not syntax.data_key(variable)
    return variable if is_valid else object_name(variable, name_digest(variable))


def secret_variable(variable: str, secret: str) -> Document:
    return {"name": variable, "valueFrom": {"secretKeyRef": {"name": secret, "key": secret_key(variable)}}}


def hidden_variables(name: str, deployment: Document) -> dict[str, Document]:
    """Return the ``secretKeyRef`` of each variable that `-e` has given the application ``name``."""
    env = main_container(deployment).get("env", ())
    keys = {each["name"]: each.get("valueFrom", {}).get("secretKeyRef", {}) for each in env}
    return {variable: key for variable, key in keys.items() if key.get("name", "").startswith(name + VALUES_INFIX)}


def sources_to_read(app: DeployOptions, live: Document | None) -> list[tuple[str, str]]:
    """Return the kind and name of each object that belongs in ``ApplicationFacts.sources`` if it exists."""
    sources = [("Secret", name) for name in (*app.env_secrets, *app.databases.values())]
    sources += [(kind, name) for kind, name, _ in variable_references(live["spec"]["template"])] if live else []
    has_values = app.env_file or app.secret_env or app.hidden_env
    return sorted({*sources, ("Secret", _key_name(app))}) if sources or has_values else []


def new_secrets(app: DeployOptions, live: Document | None, facts: ApplicationFacts) -> list[Document]:
    """Return the Secrets to create before the application's other objects."""
    secrets = []
    if sources_to_read(app, live) and facts.sources is not None and not facts.source("Secret", _key_name(app)):
        secrets.append(_secret(app, _key_name(app), {"key": _key(app, facts)}, {}))
    if (own := _changed_own_secret(app, live, facts)) and own["data"]:
        secrets.append(own)
    if _values_secret_name(app, facts) in _value_holders(app, live, facts).values():
        values = {secret_key(name): text for name, text in app.hidden_env.items()}
        secrets.append(_secret(app, _values_secret_name(app, facts), values, {OWN_SECRET: "true"}))
    return secrets


def update_variables(app: DeployOptions, deployment: Document, live: Document | None, facts: ApplicationFacts) -> None:
    """Remove the variables that ``app`` unsets or makes secret, and refer to its own Secrets."""
    template, container = deployment["spec"]["template"], main_container(deployment)
    removed = {*app.unset_env, *app.secret_env} - app.env.keys()
    hidden = {name: secret_variable(name, secret) for name, secret in _value_holders(app, live, facts).items()}
    lists = {
        "env": [hidden.get(each["name"], each) for each in container.get("env", ()) if each["name"] not in removed]
    }
    public = {*annotations_of(template).get(PUBLIC_VARIABLES, "").split(), *((app.edit and app.edit.public_env) or ())}
    plain = (each["name"] for each in lists["env"] if "valueFrom" not in each)
    if hidden or (app.edit and app.edit.public_env):  # otherwise nothing else may change the template
        set_annotation(template, PUBLIC_VARIABLES, " ".join(sorted(public.intersection(plain))))
    if own := _changed_own_secret(app, live, facts):
        earlier, name = annotations_of(template).get(OWN_SECRET), own["metadata"]["name"] if own["data"] else ""
        sources, old = list(container.get("envFrom", ())), {"secretRef": {"name": earlier}}
        position = sources.index(old) if old in sources else len(sources)  # later sources take precedence
        sources[position : position + 1] = [{"secretRef": {"name": name}}] if name else []
        lists["envFrom"] = sources
        set_annotation(template, OWN_SECRET, name)
    if app.env_file is not None and not _skips_env_file(app, live, facts):
        digest = _digest(app, facts, _encoded(app.env_file))
        set_annotation(deployment, ENV_FILES, _env_files(live).replaced(app.env_file_paths, digest))
    for field, items in lists.items():
        container.pop(field, None)
        if items:
            container[field] = items


def record_values(app: DeployOptions, deployment: Document, live: Document | None, facts: ApplicationFacts) -> None:
    """Change the pod template unless the running pods have the current values of their variables."""
    if facts.sources is None:
        return
    template = deployment["spec"]["template"]
    values = _values(template, _with_new_secrets(app, live, facts))
    digest = _digest(app, facts, values)
    recorded_revision, _, recorded = annotations_of(template).get(VARIABLES_DIGEST, "").partition(":")
    revision = annotations_of(live).get(DEPLOYMENT_REVISION, "0") if live else "0"
    # An equal digest is no proof: a rollback or restart may have started pods while the Secret had other values. Only
    # the pods of the rollout that recorded the digest are known to match it.
    known_until = _rollout_end(live) if live and recorded_revision == revision else ""
    is_unchanged = live and recorded == digest and template == live["spec"]["template"]
    if not (live and is_unchanged and started_after_changes(live, facts, known_until)):
        set_annotation(template, VARIABLES_DIGEST, f"{int(revision) + 1}:{digest}" if values else "")


def variable_warnings(
    app: DeployOptions, deployment: Document, live: Document | None, facts: ApplicationFacts
) -> Iterator[str]:
    """Describe the values of an env file or Secret that the planned Deployment does not use."""
    if _skips_env_file(app, live, facts):
        yield (
            "the env file was not applied, because its variables have been edited in the cluster since. "
            f"To replace them: {env_file_options(app.env_file_paths)}"
        )
    container, own = main_container(deployment), annotations_of(deployment["spec"]["template"]).get(OWN_SECRET)
    sources = variable_sources(container, _with_new_secrets(app, live, facts).source)
    for variable, entries in sorted(sources.items()):
        *hidden, used = ("the env file" if each[:2] == ("Secret", own) else _title(*each[:2]) for each in entries)
        if hidden and "the env file" in (*hidden, used):
            yield f"{variable} in {' and '.join(hidden)} has no effect, because {used} also sets it"


def variable_sources(
    container: Document, find_source: Callable[[str, str], Document | None]
) -> dict[str, list[tuple[str, str, str]]]:
    """Return the kind, name and key of each ``envFrom`` source that sets a variable. The last one takes precedence."""
    sources: dict[str, list[tuple[str, str, str]]] = {}
    for entry in container.get("envFrom", ()):
        for field in entry.keys() & _REFERENCES.keys():
            kind, name = _REFERENCES[field], entry[field].get("name", "")
            for key in (find_source(kind, name) or {}).get("data") or ():
                sources.setdefault(entry.get("prefix", "") + key, []).append((kind, name, key))
    return sources


def unapplied_values(app: DeployOptions, live: Document, facts: ApplicationFacts) -> Iterator[str]:
    """Describe the new values that the running pods lack after a failed release."""
    if _changed_own_secret(app, live, facts):
        yield "the new secret variables were not applied, so the application keeps their earlier values"
    template = live["spec"]["template"]
    started = min(_start_times(facts), default="")
    recorded = annotations_of(template).get(VARIABLES_DIGEST, "").partition(":")[2]
    if not started or recorded == _digest(app, facts, _values(template, facts)):
        return
    sources = filter(None, (facts.source(kind, name) for kind, name, _ in variable_references(template)))
    written = {_title(each["kind"], each["metadata"]["name"]): _written_at(each) for each in sources}
    # Times are whole seconds, so a write in the second of the start counts only if no later one explains the digest.
    later = [name for name, at in written.items() if at > started]
    if changed := later or [name for name, at in written.items() if recorded and at == started]:
        yield (
            f"the running pods do not have the new values of {' and '.join(changed)} yet, and will get them when they "
            f"restart. To restart them now: orchestr8 rollout restart deploy/{shlex.quote(app.name)} -n {app.namespace}"
        )


def started_after_changes(live: Document, facts: ApplicationFacts, ignore_until: str = "") -> bool:
    """Return whether the running containers started after the last write to the sources of their variables.

    Containers that started up to the time ``ignore_until`` do not count.
    """
    sources = (facts.source(kind, name) for kind, name, _ in variable_references(live["spec"]["template"]))
    written = max((_written_at(each) for each in sources if each), default="")
    return not any(ignore_until < each <= written for each in _start_times(facts))


def variable_references(template: Document) -> Iterator[tuple[str, str, str | None]]:
    """Yield the kind, name and key of each source of variables. The key is None if all keys are used."""
    for container in (*template["spec"].get("initContainers", ()), *template["spec"]["containers"]):
        for entry in (*container.get("envFrom", ()), *(each.get("valueFrom", {}) for each in container.get("env", ()))):
            for field in entry.keys() & _REFERENCES.keys():
                yield _REFERENCES[field], entry[field].get("name", ""), entry[field].get("key")


def _title(kind: str, name: str) -> str:
    return f"{kind.lower()} {name}"


def _start_times(facts: ApplicationFacts) -> Iterator[str]:
    states = (each.get("state", {}) for each in facts.container_statuses())
    return filter(None, (each.get("running", {}).get("startedAt") for each in states))


def _with_new_secrets(app: DeployOptions, live: Document | None, facts: ApplicationFacts) -> ApplicationFacts:
    return msgspec.structs.replace(facts, sources=(*new_secrets(app, live, facts), *(facts.sources or ())))


def _values(template: Document, facts: ApplicationFacts) -> list[object]:
    values = []
    for kind, name, key in variable_references(template):
        data = (facts.source(kind, name) or {}).get("data") or {}
        values.append(data if key is None else data.get(key))
    return values


def _digest(app: DeployOptions, facts: ApplicationFacts, values: object) -> str:
    return hmac.new(_key(app, facts).encode(), json.dumps(values, sort_keys=True).encode(), "sha256").hexdigest()[:20]


def _rollout_end(deployment: Document) -> str:
    """Return when the newest revision became available, or a time after all others if it has not."""
    conditions = deployment.get("status", {}).get("conditions") or ()
    ends = (each.get("lastUpdateTime", "") for each in conditions if each.get("reason") == "NewReplicaSetAvailable")
    return next(ends, "9999")


def _written_at(source: Document) -> str:
    """Return the latest time at which the values can have changed. Such times sort as text."""
    metadata = source["metadata"]
    entries = (each for each in metadata.get("managedFields") or () if "f:data" in (each.get("fieldsV1") or ()))
    return str(max([metadata.get("creationTimestamp", ""), *(each.get("time", "") for each in entries)]))


def _changed_own_secret(app: DeployOptions, live: Document | None, facts: ApplicationFacts) -> Document | None:
    """Return the next version of the application's own Secret, or None if its values stay the same."""
    current, env_file = _own_data(live, facts), None if _skips_env_file(app, live, facts) else app.env_file
    kept = {key: value for key, value in current.items() if env_file is None and key not in app.unset_env}
    values = (env_file or {}) | app.secret_env
    secret = _secret(app, f"{app.name}-env-{facts.random[_KEY_DIGITS:]}", values, {OWN_SECRET: "true"})
    secret["data"] = kept | secret["data"]
    return None if secret["data"] == current else secret


def _values_secret_name(app: DeployOptions, facts: ApplicationFacts) -> str:
    return f"{app.name}{VALUES_INFIX}{facts.random[_KEY_DIGITS:]}"


def _value_holders(app: DeployOptions, live: Document | None, facts: ApplicationFacts) -> dict[str, str]:
    """Return the name of the Secret for each hidden variable: its present one, unless the value has changed."""
    wanted = _encoded(app.hidden_env)
    holders = dict.fromkeys(wanted, _values_secret_name(app, facts))
    for each in main_container(live).get("env", ()) if live else ():
        name, secret = each["name"], each.get("valueFrom", {}).get("secretKeyRef", {}).get("name", "")
        is_own = secret.startswith(app.name + VALUES_INFIX) and each == secret_variable(name, secret)
        data = (facts.source("Secret", secret) or {}).get("data") or {}
        if is_own and name in wanted and data.get(secret_key(name)) == wanted[name]:
            holders[name] = secret
    return holders


def _own_data(live: Document | None, facts: ApplicationFacts) -> dict[str, str]:
    name = annotations_of(live["spec"]["template"]).get(OWN_SECRET, "") if live else ""
    return (facts.source("Secret", name) or {}).get("data") or {}


def _skips_env_file(app: DeployOptions, live: Document | None, facts: ApplicationFacts) -> bool:
    """Return whether a file that the user did not name would discard an edit, such as one made in the dashboard."""
    current = _own_data(live, facts)
    is_replacing = app.is_env_file_implied and current not in ({}, _encoded(app.env_file or {}))
    return is_replacing and _digest(app, facts, current) != _env_files(live).digest


def _env_files(deployment: Document | None) -> _EnvFiles:
    with contextlib.suppress(msgspec.DecodeError):
        return msgspec.json.decode(annotations_of(deployment or {}).get(ENV_FILES, ""), type=_EnvFiles)
    return _EnvFiles()


def _key_name(app: DeployOptions) -> str:
    return f"{app.name}-digest-key"


def _key(app: DeployOptions, facts: ApplicationFacts) -> str:
    stored = (facts.source("Secret", _key_name(app)) or {}).get("data", {}).get("key")
    return base64.b64decode(stored).decode(errors="replace") if stored else facts.random[:_KEY_DIGITS]


def _secret(app: DeployOptions, name: str, values: dict[str, str], labels: dict[str, str]) -> Document:
    metadata = {"name": name, "namespace": app.namespace, "labels": {APPLICATION_LABEL: app.name, **labels}}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": _encoded(values)}


def _encoded(values: dict[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(value.encode(errors="surrogateescape")).decode() for key, value in values.items()}
