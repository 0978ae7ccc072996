"""Compute ``spec.authentication`` of the ClusterSettings for the `auth oidc` commands. Pure."""

from __future__ import annotations

import copy
from typing import Any, NamedTuple

from orchestr8.errors import BadRequest

Settings = dict[str, Any]
_NO_LOGIN = dict.fromkeys(("issuer", "clientID", "clientSecret", "scopes"))  # null removes a field in a merge patch
_FILE_VERSIONS = tuple(f"apiserver.config.k8s.io/{version}" for version in ("v1", "v1beta1", "v1alpha1"))


class IssuerOptions(NamedTuple):
    """The options of `auth oidc set`. None or an empty tuple keeps the current value."""

    client_id: str | None
    ca_file: str | None
    discovery_url: str | None
    username_claim: str | None
    username_prefix: str | None
    groups_claim: str | None
    groups_prefix: str | None
    required_claims: tuple[str, ...]
    scopes: tuple[str, ...]
    tokens_only: bool | None = None


def issuers_by_url(settings: Settings) -> dict[str, Any]:
    return {each["issuer"]["url"]: each for each in settings["jwt"]}


def login_issuer(settings: Settings) -> str:
    return settings["login"].get("issuer") or next(iter(issuers_by_url(settings)), "")


def groups_prefix(entry: dict[str, Any]) -> str:
    return str(entry["claimMappings"].get("groups", {}).get("prefix", ""))


def set_issuer(settings: Settings, url: str, options: IssuerOptions) -> Settings:
    """Add or update an issuer, and use it for logins. Raises BadRequest."""
    entries = copy.deepcopy(issuers_by_url(settings))
    if url not in entries and not options.client_id:
        raise BadRequest("--client-id is required for a new provider")
    defaults = {"username": {"claim": "email", "prefix": ""}, "groups": {"claim": "groups", "prefix": ""}}
    entry = entries.setdefault(
        url, {"issuer": {"url": url, "audiences": [options.client_id]}, "claimMappings": defaults}
    )
    issuer, mappings = entry["issuer"], entry["claimMappings"]
    login = {**_NO_LOGIN, **(settings["login"] if login_issuer(settings) == url else {}), "issuer": url}
    old_client = login["clientID"] or issuer["audiences"][0]
    if options.client_id not in (None, old_client):
        login |= {"clientID": options.client_id, "clientSecret": None}
        if options.client_id not in issuer["audiences"]:
            issuer["audiences"] = [options.client_id if each == old_client else each for each in issuer["audiences"]]
    for field, value in (("certificateAuthority", options.ca_file), ("discoveryURL", options.discovery_url)):
        if value is not None:
            issuer[field] = value
    for name, claim, prefix in (
        ("username", options.username_claim, options.username_prefix),
        ("groups", options.groups_claim, options.groups_prefix),
    ):
        if claim is not None:
            mappings[name] = {"claim": claim, "prefix": mappings.get(name, {}).get("prefix", "")}
        if prefix is not None:
            mappings.setdefault(name, {})["prefix"] = prefix
    if options.required_claims:
        expressions = [rule for rule in entry.get("claimValidationRules", ()) if rule.get("expression")]
        entry["claimValidationRules"] = [*map(_parse_required_claim, options.required_claims), *expressions]
    if options.scopes:
        login["scopes"] = " ".join(options.scopes).replace(",", " ").split()
    return {"jwt": list(entries.values()), "login": settings["login"] if options.tokens_only else login}


def replace_issuers(settings: Settings, entries: list[Any]) -> Settings:
    """Replace the list of issuers. The login client is kept only if its issuer still accepts its tokens."""
    if url := login_issuer(settings):
        client = settings["login"].get("clientID") or issuers_by_url(settings)[url]["issuer"]["audiences"][0]
        for entry in entries:
            match entry:
                case {"issuer": {"url": new_url, "audiences": [*audiences]}} if new_url == url and client in audiences:
                    return {"jwt": entries, "login": {**settings["login"], "issuer": url, "clientID": client}}
    return {"jwt": entries, "login": _NO_LOGIN}


def parse_configuration(text: str) -> list[Any]:
    """Return the ``jwt`` list of an AuthenticationConfiguration. Raises BadRequest."""
    from orchestr8.manifests import manifest_text

    match manifest_text.value(text.encode(), "--filename"):
        case {"apiVersion": version, "kind": "AuthenticationConfiguration", **fields} if version in _FILE_VERSIONS:
            if unknown := [str(name) for name in fields if name != "jwt"]:
                raise BadRequest(
                    f"only jwt is supported in an AuthenticationConfiguration: remove {', '.join(unknown)}"
                )
            if not isinstance(entries := fields.get("jwt"), list) or not entries:
                raise BadRequest("jwt must list at least one issuer: to remove all, run `orchestr8 auth oidc unset`")
            return entries
    raise BadRequest(f"the file must have kind: AuthenticationConfiguration and apiVersion: {_FILE_VERSIONS[0]}")


def as_configuration(settings: Settings) -> dict[str, Any]:
    return {"apiVersion": _FILE_VERSIONS[0], "kind": "AuthenticationConfiguration", "jwt": settings["jwt"]}


def _parse_required_claim(text: str) -> dict[str, str]:
    claim, equals, value = text.partition("=")
    if not claim or not equals:
        raise BadRequest(f"--required-claim {text!r} must have the form CLAIM=VALUE")
    return {"claim": claim, "requiredValue": value}
