"""Use this host's master: read its settings, and make kubeconfigs with its CA."""

from __future__ import annotations

import base64
import dataclasses
import datetime as dt
import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click
from click.core import ParameterSource

from orchestr8.errors import ConfigError, NotFound, Orchestr8Error, Unavailable

if TYPE_CHECKING:
    from orchestr8.cli.cluster import Cluster
    from orchestr8.cli.http import ApiClient
    from orchestr8.config import MasterSettings
    from orchestr8.pki import certificates
    from orchestr8.pki.authorities import Authorities
    from orchestr8.pki.kubeconfig import MergedKubeconfig

CERTIFICATES = "/orchestr8/v1/certificates"
ROOT_USER = "kubernetes-admin"  # of plain `orchestr8 kubeconfig`
_LOCAL_LIFE = dt.timedelta(hours=1)  # of the certificate with which a verb calls this host's master
_BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"


def local_master_settings(config: Path | None, data_dir: Path | None) -> MasterSettings:
    """Return the settings that the master runs with.

    ``orchestr8 up`` leaves them beside its data. Raises ConfigError.
    """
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
    """Return a kubeconfig for a subject, None for the administrator. Raises ConfigError without a CA.

    With ``for_this_host`` it names localhost, whatever address the host gets. With ``running`` the master is asked
    where the other masters are, because it may know better than [members].
    """
    from orchestr8.pki import certificates, kubeconfig

    own, subject = local_authorities(settings), subject or certificates.admin()
    if not servers:
        port, own_name = settings.master.api_port, settings.master.name
        members = (_present_members(settings) if running else {}) or settings.members
        hosts = [settings.master.address, *(at.rpartition(":")[0] for name, at in members.items() if name != own_name)]
        local_servers = kubeconfig.local_servers(settings) if for_this_host else []
        servers = tuple(dict.fromkeys([*local_servers, *(kubeconfig.server_url(host, port) for host in hosts)]))
    return kubeconfig.document(own.signer, subject, servers, _issue_time(settings, subject), trusted_pem=own.bundle_pem)


def record_issued(settings: MasterSettings, document: dict[str, Any]) -> None:
    """Tell the cluster whom a kubeconfig is for, so that a rotation of the CA can name them. It works without."""
    certificate_pem = _client_data(document, "certificate")
    with suppress(Orchestr8Error), _api(settings) as api:
        api.request("POST", f"{CERTIFICATES}/issued", {"certificate": certificate_pem.decode()})


def renew_own_kubeconfig(cluster: Cluster) -> Path | None:
    """Replace a certificate of ROOT_USER that is revoked or of the old CA, in the kubeconfig and in ``cluster``.

    Return the file, or None if there is nothing to replace or this is not root on a master of that cluster.
    """
    from orchestr8.pki import ca, certificates, kubeconfig, revocations

    access = cluster.access
    with suppress(Orchestr8Error, OSError):
        settings, old = local_master_settings(None, None), certificates.as_peer(access.certificate_pem or b"")
        own, revoked = local_authorities(settings), revocations.load(_pki(settings))
        is_revoked = revocations.is_revoked(revoked, old.common_name, old.not_before, old.not_after)
        is_ours = old.common_name == ROOT_USER and not set(own.lineage).isdisjoint(
            ca.split_bundle(access.ca_pem or b"")
        )
        if is_ours and (is_revoked or old.issuer != own.signer.name):
            document = kubeconfig_document(settings, None, access.servers)
            path = next(each for each in cluster.paths if each.exists())
            added = kubeconfig.merge_into_file(path, document, lineage=own.lineage)
            certificate_pem, key_pem = _client_data(document, "certificate"), _client_data(document, "key")
            cluster.access = dataclasses.replace(
                access, ca_pem=own.bundle_pem, certificate_pem=certificate_pem, key_pem=key_pem
            )
            cluster.api.close()
            cluster.api = cluster.another_api()
            return added.path
    return None


def _client_data(document: dict[str, Any], what: str) -> bytes:
    return base64.b64decode(document["users"][0]["user"][f"client-{what}-data"])


def _issue_time(settings: MasterSettings, subject: certificates.CertificateSubject) -> dt.datetime:
    from orchestr8.pki import revocations

    return revocations.issue_time(revocations.load(_pki(settings)), subject.name, dt.datetime.now(dt.UTC))


def _pki(settings: MasterSettings) -> Path:
    return Path(settings.master.data_dir) / "pki"


def _present_members(settings: MasterSettings) -> dict[str, str]:
    """Return the masters' addresses by name as this host's master knows them, {} if it does not run."""
    try:
        with _api(settings) as api:
            masters = api.get("/orchestr8/v1/masters")["masters"]
    except Orchestr8Error:
        return {}
    return {each["name"]: each["address"] for each in masters}


@contextmanager
def _api(settings: MasterSettings) -> Iterator[ApiClient]:
    """Open a connection to this host's master as the administrator."""
    from orchestr8.cli.http import ApiClient
    from orchestr8.client.access import Access
    from orchestr8.pki import ca, certificates, kubeconfig

    own, key = local_authorities(settings), ca.new_key()
    subject = dataclasses.replace(certificates.admin(), life=_LOCAL_LIFE)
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


def new_administrator(settings: MasterSettings, name: str) -> certificates.CertificateSubject:
    """Return the subject of a new administrator, whose rights end with a binding in his name. Raises the API's errors.

    Each certificate has a group of its own, so that a later one for the same person does not revive a revoked one.
    """
    from orchestr8.pki import certificates

    group = f"orchestr8:admin:{secrets.token_hex(8)}"
    subject = certificates.person(name, (group,))
    path, binding = f"{_BINDINGS}/{quote(_administrator_binding(name), safe='')}", _administrator_binding(name)
    member = {"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": group}
    with _api(settings) as api:
        try:
            existing = api.get(path)
        except Unavailable as error:
            raise Unavailable(f"this host's master must be running: {error.message}") from error
        except NotFound:
            role = {"kind": "ClusterRole", "apiGroup": "rbac.authorization.k8s.io", "name": "cluster-admin"}
            api.request("POST", _BINDINGS, {"metadata": {"name": binding}, "roleRef": role, "subjects": [member]})
        else:
            api.request("PUT", path, {**existing, "subjects": [*(existing.get("subjects") or ()), member]})
    return subject


def _administrator_binding(name: str) -> str:
    from orchestr8.pki.certificates import ADMIN_BINDING_PREFIX

    return ADMIN_BINDING_PREFIX + name


def local_authorities(settings: MasterSettings) -> Authorities:
    """Return the cluster's CAs with their keys. Raises ConfigError if this host has none."""
    from orchestr8.pki import authorities

    own = authorities.load(_pki(settings))
    if own is None:
        raise ConfigError(f"{_pki(settings)} has no cluster CA: run this on a master, as root")
    return own


# -- which file, and what is said about it ---------------------------------------------------------------------------


def kubeconfig_option(command: Any) -> Any:
    """Add --kubeconfig to a verb that writes one; ``kubeconfig_path`` reads it."""
    return click.option(
        "--kubeconfig",
        envvar="KUBECONFIG",
        metavar="FILE",
        help="File to add the cluster to; default: $KUBECONFIG, else ~/.kube/config.",
    )(command)


def kubeconfig_path(named: str | None) -> Path:
    from orchestr8.pki import kubeconfig

    if click.get_current_context().get_parameter_source("kubeconfig") is ParameterSource.COMMANDLINE:
        return Path(named or "")
    return kubeconfig.default_path(named or "", Path.home())


def kubeconfig_hints(added: MergedKubeconfig, usual: Path) -> list[str]:
    """Return lines that say how to use a new context. ``usual`` is the file that is read when none is named."""
    lines = []
    is_usual = added.path == usual.resolve()
    if not is_usual:
        lines.append(f"The kubeconfig is {added.path}:  export KUBECONFIG={shlex.quote(str(added.path))}")
    if not added.is_current:
        option = "" if is_usual else f" --kubeconfig={shlex.quote(str(added.path))}"
        lines += [
            f"{added.path} has the cluster as context {added.context}, but commands still go to the current context,"
            f" {added.current_context}.",
            f"To switch:  orchestr8 kubectl config use-context {shlex.quote(added.context)}{option}",
        ]
    elif added.replaced_context:
        lines.append(
            f"Switched the current context from {added.replaced_context} to {added.context}, because this cluster has"
            " replaced the one at the same address."
        )
    elif is_usual:
        lines.append(f"{added.path} has the cluster as its current context, {added.context}, for kubectl too.")
    if added.others_read:
        lines.append(f"Others can read that file, which holds an administrator's key now:  chmod 600 {added.path}")
    return lines
