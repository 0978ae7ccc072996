"""Read a source's newest commit with its owner's permissions, for its own sync and for the syncs of other sources."""

from __future__ import annotations

import base64
from collections.abc import Sequence

import msgspec
import trio

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import Secret
from orchestr8.errors import BadRequest
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import LOG_IN_AGAIN
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.discovery import version_info
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.master.policy.address_guard import AddressGuard, cluster_guard
from orchestr8.master.sources import git
from orchestr8.master.sources.logins import read_protected_login
from orchestr8.master.sources.record import ADD_AGAIN, Source, SourceFailure
from orchestr8.master.sources.render.messages import RenderContext, RenderedObject
from orchestr8.master.sources.sealed_errors import age_keys
from orchestr8.store.command import Key

_SECRET_HELP = "orchestr8 source add --help  # shows how to create the Secret"


class AccessLost(SourceFailure):
    """The source's owner was revoked or deleted, which stops the source for good."""


def guard_for(
    deps: ApiDeps, user: Identity, ranges: Sequence[str], *, is_url_approved: bool = False
) -> AddressGuard | None:
    """Return the restriction on the addresses that git may connect to for a user.

    A team's git server may run on the cluster. Its developers can then deploy the URL that an administrator has chosen.
    """
    view = deps.store.view()
    is_trusted = is_url_approved or authorization.is_admin(user, view)
    return None if is_trusted else cluster_guard(view, deps.masters.host_names(), ranges)


class SourceReader:
    """Reads one source. The last commit is cached, and ``client`` acts as the source's owner."""

    def __init__(self, deps: ApiDeps, source: Source, read_commit: git.ReadCommit, ranges: Sequence[str]) -> None:
        self.source = source
        self._owner = source.owner.identity
        self.client = ObjectClient.acting_as(deps, self._owner)
        self._deps = deps
        self._read_commit = read_commit
        self._ranges = ranges
        self._catalog = KindCatalog()
        self._is_stopped = source.status.stopped
        self._lock = trio.Lock()
        self._cached: tuple[RenderContext, git.Commit] | None = None

    async def newest_commit(self) -> git.Commit:
        """Raises SourceFailure. Nothing is fetched or parsed for an owner who could no longer add the source."""
        async with self._lock:
            self._authorize()
            spec, guard = self.source.spec, self._guard()
            credentials, context = await self._login(), await self._context()
            commit = await self._read_commit(spec, credentials, self._reusable_commit(context), guard, context)
            self._cached = context, commit
            self._authorize()  # reading can take minutes
            return commit

    async def newest_object_id(self) -> str:
        """Return what the branch points to, without fetching it. Raises SourceFailure."""
        self._authorize()
        spec, guard = self.source.spec, self._guard()
        return await git.newest_object_id(spec, await self._login(), guard)

    async def matching_branches(self, patterns: Sequence[str]) -> dict[str, str]:
        """Return the commits of the other branches that match. Raises SourceFailure."""
        spec, guard = self.source.spec, self._guard()
        return await git.matching_branches(spec, await self._login(), guard, patterns)

    async def newest_keys(self) -> set[Key]:
        """Return the objects that the newest commit defines and the owner may apply. Raises SourceFailure."""
        keys = set()
        for each in () if self.source.application else (await self.newest_commit()).rendered.objects:
            await trio.lowlevel.checkpoint()
            try:
                target = self.target_of(each)
            except BadRequest:
                continue
            if not self.denial("patch", target):
                keys.add(target.key)
        return keys

    def target_of(self, rendered: RenderedObject) -> ResourceTarget:
        """Raises BadRequest."""
        namespace = rendered.namespace or self.source.namespace
        return self.client.target(rendered.api_version, rendered.kind, namespace, rendered.name)

    def denial(self, verb: str, target: ResourceTarget) -> str:
        """Return why the owner may not use the verb on the object, or "" if it may."""
        kind = target.kind
        namespace = target.name if kind.name == "Namespace" else target.namespace
        return self._denial(Attributes(verb, kind.group, kind.plural, namespace=namespace, name=target.name))

    def _denial(self, attributes: Attributes) -> str:
        view = self._deps.store.view()
        if authorization.is_allowed(self._owner, attributes, view):
            return ""
        return authorization.denial_message(self._owner, attributes, view)

    def _authorize(self) -> None:
        source, view = self.source, self._deps.store.view()
        self._is_stopped = self._is_stopped or source.owner.has_lost_access(view, self._deps.trust.revoked)
        if self._is_stopped:
            raise AccessLost(
                f"{source.owner.user}, who added the source, has lost access to the cluster",
                f"orchestr8 source add --help  # add {source.name} again with --replace",
            )
        if provider := source.owner.removed_provider(view):
            raise SourceFailure(
                f"{source.owner.user}, who added the source, logged in through {provider}, which is no longer a "
                "single sign-on provider of this cluster",
                ADD_AGAIN,
            )
        if source.owner.is_login_expired(self._deps.clock.now()):
            raise SourceFailure(f"its owner {source.owner.describe_expired_login()}", LOG_IN_AGAIN)
        if denial := self._denial(Attributes("update", resource="configmaps", namespace=source.namespace)):
            raise SourceFailure(f"the source's owner may no longer sync it: {denial}", self.permissions_remedy)

    @property
    def permissions_remedy(self) -> str:
        return f"orchestr8 auth can-i --list -n {self.source.namespace}  # as {self.source.owner.user}"

    def _reusable_commit(self, context: RenderContext) -> git.Commit | None:
        """Return the cached commit unless it would render differently now. Only charts see the API versions."""
        if self._cached is None:
            return None
        before, commit = self._cached
        if "Helm" not in commit.rendered.tools:
            before = msgspec.structs.replace(before, api_versions=context.api_versions)
        return commit if before == context else None

    async def _context(self) -> RenderContext:
        name = self.source.spec.decryption_secret
        keys = age_keys(await self._secret(name))
        if name and not keys:
            raise SourceFailure(f"Secret {name} has no key whose name ends in .agekey", _SECRET_HELP)
        served = self._catalog.served(self._deps.store.view()).kinds
        versions = {each for kind in served for each in (kind.api_version, f"{kind.api_version}/{kind.kind}")}
        return RenderContext(
            release=self.source.name,
            namespace=self.source.namespace,
            kubernetes_version="{major}.{minor}.0".format_map(version_info()),
            api_versions=tuple(sorted(versions)),
            age_keys=keys.decode(errors="replace"),
        )

    def _guard(self) -> AddressGuard | None:
        return guard_for(self._deps, self._owner, self._ranges, is_url_approved=self.source.is_url_approved)

    async def _login(self) -> dict[str, bytes]:
        protected = read_protected_login(self._deps.store.view(), self.source.namespace, self.source.spec)
        return protected or await self._secret(self.source.spec.secret)

    async def _secret(self, name: str) -> dict[str, bytes]:
        """Return the data of a Secret. The owner must still have permission to read it."""
        if not name:
            return {}
        try:
            target = ResourceTarget(kinds.by_class(Secret), self.source.namespace, name)
            data = (await self.client.request("GET", target)).get("data") or {}
        except RequestRejected as refusal:
            raise SourceFailure(refusal.message, _SECRET_HELP) from refusal
        return {key: base64.b64decode(value) for key, value in data.items()}
