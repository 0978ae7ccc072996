"""Access to the master on this host: reading its settings and issuing kubeconfigs with its CA."""

from __future__ import annotations

import base64
import dataclasses
import datetime as dt
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from orchestr8.errors import ConfigError, Orchestr8Error

if TYPE_CHECKING:
    from orchestr8.cli.transport.cluster import Cluster
    from orchestr8.cli.transport.http import ApiClient
    from orchestr8.config import MasterSettings
    from orchestr8.pki import certificates
    from orchestr8.pki.authorities import Authorities
    from orchestr8.pki.kubeconfig_file import MergedKubeconfig

CERTIFICATES = "/orchestr8/v1/certificates"
RESTORED_FROM = "restored-from"  # a file in the state directory that names the backup
ROOT_USER = "kubernetes-admin"  # the user of `orchestr8 kubeconfig` without options
# lifetime of the certificate that commands use to call the local master
_LOCAL_CERTIFICATE_LIFETIME = dt.timedelta(hours=1)
_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"


def local_master_settings(config: Path | None, data_dir: Path | None) -> MasterSettings:
    """Return the local master's settings, including those that `orchestr8 up` saved. Raises ConfigError."""
    from orchestr8.config import STATE_DIR, UP_FILE, load_master

    saved_file = (data_dir or STATE_DIR / "master") / UP_FILE
    if config is None and saved_file.exists():
        return load_master(saved_file)
    return load_master(config, flags={"master.data_dir": str(data_dir) if data_dir else None})


def kubeconfig_document(
    settings: MasterSettings,
    subject: certificates.CertificateSubject | None,
    servers: tuple[str, ...] = (),
    *,
    for_this_host: bool = False,
    running: bool = True,
) -> dict[str, Any]:
    """Return a kubeconfig for ``subject``, or for the administrator if it is None. Raises ConfigError without a CA.

    With ``for_this_host``, it lists localhost, which survives address changes. With ``running``, the cluster's address
    and the other masters' addresses come from the running master, because [members] may be out of date.
    """
    from orchestr8.pki import certificates, kubeconfig

    own, subject = local_authorities(settings), subject or certificates.admin()
    masters: dict[str, str] = {}
    if not servers:
        masters = _master_urls(settings, running=running)
        shared = _shared_url(settings, for_this_host=for_this_host) if running else ""
        local_servers = kubeconfig.local_servers(settings) if for_this_host else []
        servers = tuple(dict.fromkeys(filter(None, [shared, *local_servers, *masters.values()])))
        if len(masters) == 1 and not shared:
            masters = {}  # the main context already leads to the only master
    issued_at = _issue_time(settings, subject)
    document = kubeconfig.document(own.signer, subject, servers, issued_at, trusted_pem=own.bundle_pem)
    return kubeconfig.with_master_contexts(document, masters)


def direct_servers(settings: MasterSettings) -> tuple[str, ...]:
    """Return the masters' own URLs, starting with the master on this host."""
    from orchestr8.pki import kubeconfig

    return tuple(dict.fromkeys([*kubeconfig.local_servers(settings), *_master_urls(settings).values()]))


def _master_urls(settings: MasterSettings, *, running: bool = True) -> dict[str, str]:
    """Return the URL of each master by name, starting with this one."""
    from orchestr8.pki.kubeconfig import server_url

    master, members = settings.master, (_current_members(settings) if running else {}) or _configured_members(settings)
    others = {name: address.rpartition(":")[0] for name, address in members.items() if name != master.name}
    return {name: server_url(host, master.api_port) for name, host in {master.name: master.address, **others}.items()}


def _shared_url(settings: MasterSettings, *, for_this_host: bool) -> str:
    """Return the URL of the floating address if a node announces it, or of the first name if there is no address.

    A name is not used on a master's own host, because it may lead to a router that forwards only outside traffic.
    """
    from orchestr8.pki.kubeconfig import server_url

    try:
        with local_api(settings) as api:
            stored = api.get(f"{_SETTINGS}?resourceVersion=0")  # works without a quorum
    except Orchestr8Error:
        return ""
    spec, status = (stored.get(part, {}).get("api", {}) for part in ("spec", "status"))
    if spec.get("address"):
        host = spec["address"] if status.get("node") else ""
    else:
        host = "" if for_this_host else next(iter(spec.get("names") or ()), "")
    return server_url(host, settings.master.api_port) if host else ""


def renew_own_kubeconfig(cluster: Cluster) -> Path | None:
    """Replace ROOT_USER's certificate, in the kubeconfig and in ``cluster``, if it is revoked or from the old CA.

    Return the kubeconfig's path, or None if nothing needs replacing or the user is not root on a master of this
    cluster.
    """
    from orchestr8.client.access import context_names
    from orchestr8.pki import ca, certificates, kubeconfig, kubeconfig_file, revocations

    access = cluster.access
    with suppress(Orchestr8Error, OSError):
        settings, old = local_master_settings(None, None), certificates.as_peer(access.certificate_pem or b"")
        authorities, revoked = local_authorities(settings), revocations.load(_pki(settings))
        is_revoked = revocations.is_revoked(revoked, old)
        is_ours = old.common_name == ROOT_USER and not set(authorities.lineage).isdisjoint(
            ca.split_bundle(access.ca_pem or b"")
        )
        if is_ours and (is_revoked or old.issuer != authorities.signer.name):
            document = kubeconfig_document(settings, None, access.servers)
            contexts = context_names(cluster.paths)
            masters = {  # existing contexts of single masters need the new CA too
                name: url
                for name, url in _master_urls(settings).items()
                if any(context.endswith(f"-{name}") for context in contexts)
            }
            document = kubeconfig.with_master_contexts(document, masters)
            path = next(each for each in cluster.paths if each.exists())
            added = kubeconfig_file.merge_into_file(path, document, lineage=authorities.lineage)
            certificate_pem, key_pem = client_data(document, "certificate"), client_data(document, "key")
            cluster.access = dataclasses.replace(
                access, ca_pem=authorities.bundle_pem, certificate_pem=certificate_pem, key_pem=key_pem
            )
            cluster.api.close()
            cluster.api = cluster.new_api_client()
            return added.path
    return None


def client_data(document: dict[str, Any], field: str) -> bytes:
    return base64.b64decode(document["users"][0]["user"][f"client-{field}-data"])


def _issue_time(settings: MasterSettings, subject: certificates.CertificateSubject) -> dt.datetime:
    from orchestr8.pki import revocations

    return revocations.issue_time(revocations.load(_pki(settings)), subject.name, dt.datetime.now(dt.UTC))


def _pki(settings: MasterSettings) -> Path:
    return Path(settings.master.data_dir) / "pki"


def _configured_members(settings: MasterSettings) -> dict[str, str]:
    """The settings of a restored master list the masters of its backup, which may still run the original cluster."""
    return {} if Path(settings.master.data_dir, RESTORED_FROM).exists() else settings.members


def _current_members(settings: MasterSettings) -> dict[str, str]:
    """Return the masters' addresses by name according to the local master, or {} if it is not running."""
    from orchestr8.cli.transport.cluster import MASTERS_PATH, joined_masters

    try:
        with local_api(settings) as api:
            masters = api.get(MASTERS_PATH)["masters"]
    except Orchestr8Error:
        return {}
    return {each["name"]: each["address"] for each in joined_masters(masters)}


@contextmanager
def local_api(settings: MasterSettings) -> Iterator[ApiClient]:
    """Open a connection to this host's master as the administrator."""
    from orchestr8.cli.transport.http import ApiClient
    from orchestr8.client.access import Access
    from orchestr8.pki import ca, certificates, kubeconfig

    own, key = local_authorities(settings), ca.new_key()
    subject = dataclasses.replace(certificates.admin(), life=_LOCAL_CERTIFICATE_LIFETIME)
    certificate = certificates.issue(own.signer, key.public_key(), subject, _issue_time(settings, subject))
    access = Access(
        servers=tuple(kubeconfig.local_servers(settings)),
        namespace="default",
        context="local",
        ca_pem=own.bundle_pem,
        certificate_pem=certificate,
        key_pem=ca.key_to_pem(key),
    )
    api = ApiClient(access)
    try:
        yield api
    finally:
        api.close()


def local_authorities(settings: MasterSettings) -> Authorities:
    """Return the cluster's CAs with their keys. Raises ConfigError if this host has none."""
    from orchestr8.pki import authorities

    own = authorities.load(_pki(settings))
    if own is None:
        raise ConfigError(f"{_pki(settings)} has no cluster CA: run this on a master, as root")
    return own


# -- choosing and reporting the kubeconfig file ----------------------------------------------------------------------


def kubeconfig_option(command: Any) -> Any:
    """Add --kubeconfig to a command that writes one. Read the value with ``kubeconfig_path``."""
    return click.option(
        "--kubeconfig",
        envvar="KUBECONFIG",
        metavar="FILE",
        help="Kubeconfig to add the cluster to; default: $KUBECONFIG or ~/.kube/config.",
    )(command)


def kubeconfig_path(named: str | None) -> Path:
    from orchestr8.pki import kubeconfig_file

    if click.get_current_context().get_parameter_source("kubeconfig") is ParameterSource.COMMANDLINE:
        return Path(named or "")
    return kubeconfig_file.default_path(named or "", Path.home())


def kubeconfig_hints(added: MergedKubeconfig, usual: Path) -> list[str]:
    """Return lines that explain how to use a new context. ``usual`` is the default kubeconfig."""
    lines = []
    is_usual = added.path == usual.resolve()
    if not is_usual:
        lines.append(f"The kubeconfig is {added.path}:  export KUBECONFIG={shlex.quote(str(added.path))}")
    if not added.is_current:
        option = "" if is_usual else f" --kubeconfig={shlex.quote(str(added.path))}"
        lines += [
            f"Added context {added.context} to {added.path}, but the current context is still {added.current_context}.",
            f"To switch:  orchestr8 kubectl config use-context {shlex.quote(added.context)}{option}",
        ]
    elif added.replaced_context:
        lines.append(
            f"Switched the current context from {added.replaced_context} to {added.context}, because this cluster has"
            " replaced the one at the same address."
        )
    elif is_usual:
        lines.append(f"The current context in {added.path} is {added.context}, for orchestr8 and kubectl.")
    if added.others_read:
        lines.append(
            f"That file now contains an administrator's key, and other users can read it:  chmod 600 {added.path}"
        )
    return lines
