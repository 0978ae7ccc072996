"""Checks that every problem that `status` can report has a test of its advice, or a reason for having none."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import orchestr8
from orchestr8.api import kinds
from orchestr8.api.application import UNHEALTHY_REASONS

PACKAGE = Path(orchestr8.__file__).parent
TESTS = Path(__file__).parents[4]
# These modules create problems that only `doctor` reports, except for those in FROM_ELSEWHERE.
DOCTOR_ONLY = ("doctor/", "cli/")
# Reasons that are assembled at run time, copied from a node's conditions or events, or shared with `doctor`.
FROM_ELSEWHERE = """
    UpgradePaused UpgradeStopped DiskPressure MemoryPressure PIDPressure EncryptionImpossible NetworkNotPrepared
    ChangingOver FailedMount FailedCreatePodSandBox VolumeNotReady SlowDisk ClockSkew PortClosed LargePacketsLost
    NoForwarding RuntimeNotReady BuildWaiting BuildBlocking HostPathMissing
"""
# Phases, conditions and other capitalised words that the same modules compare with.
NOT_REASONS = """
    Accepted Bound Complete False ListenersNot Lost PartiallyInvalid PathMTUVerified Pending PodScheduled PodmanSlow
    Completed Copying Creating Degraded Killing Outdated Rebuilding Retain Waiting
    Pressure Programmed Progressing Ready ReplicaFailure ResolvedRefs Running RuntimeReady Services StartError Succeeded
    NamespaceDeletionContentFailure NamespaceContentRemaining NamespaceFinalizersRemaining ExternalName
    TrafficEncrypted True Unknown Upgrade WaitForFirstConsumer WaitForPodScheduled Warning WireGuardMissing
"""
NO_COMMAND = {
    "the application or its manifest has a bug, which the printed command shows": """
        CrashLoopBackOff Error Failed Unhealthy ReadinessGatesNotReady CreateContainerError RunContainerError
        FailedCreate NotServed SourceFailed AuthServiceFailing HighErrorRate ReleaseFailed UpdateFailed
        RehearsalFailed""",
    "it repeats the problem of a pod or claim, with its remedy": "PodsUnavailable DatabaseUnavailable ClaimMissing",
    "the user must supply a certificate, or give up their own": "CertificateInvalid",
    "the user must choose between adding capacity and asking for less": """
        Unschedulable ClaimWaits MemoryPressure PIDPressure RuntimeSlow SlowDisk TooMuch NoRelay""",
    "the user must comply with a webhook or policy, or repair it": "FailedDelete FailedReconcile",
    "the user must repair a host or add one": """
        VolumeDegraded VolumeCreationStuck VolumeCopiesDiffered VolumeNeedsMasters""",
    "the user must choose between changing the pod and changing the node": "VolumeFailoverBlocked",
    "the restore point is gone, and the user must choose the size for the next migration": "RestorePointDeleted",
    "only the user can decide what to delete": """
        LowOnSpace DiskNotWritable DiskFilling DiskPressure StoreFull NamespaceFillsStore VolumeFull
        VolumeReadOnly""",
    "data is lost, and the user must choose what to restore": "ClaimLost WritesLost StateDiffers VolumeWaiting",
    "the fault is in a server or process outside the cluster": """
        NotificationsFail BackupNotCopied ImageNotChecked ProxyRefusedConfiguration PublicNodeUnreachable
        DNSChallengeFailed ChallengeRecordNotRemoved ImageNotBackedUp ArchiveDelayed BackupTargetUnreachable
        BackupVersionsNotRemoved""",
    "the fix depends on an error or setting of the host, which the cause quotes": """
        ContainerCreating FailedCreatePodSandBox ImageInspectError NetworkUnavailable NetworkNotPrepared
        AddressesOverlap PodRangesScarce EncryptionImpossible ProxyCannotSignal MastersDisagree BackupsOff
        PodRangeUnsuitable AddressRangesDiffer""",
    "a third-party driver is missing or failing, and the cause quotes its error": """
        DriverFailing FailedUnmount FailedUnprepare""",
    "another user must log in at the single sign-on provider": "LoginExpiring LoginExpired",
    "it ends by itself": """
        LearnerBehind OldCopyOfDisk CARotating ChangingOver VolumeLocked VolumeNotReady VolumeRestorePending
        VolumeRebuilding ImageRestoring NodeStalled BuildWaiting BuildBlocking ArchiveGap""",
}
# A command fixes these, but no test runs it as printed.
NOT_RUN = {
    "it would change the clock or kernel of the machine that runs the tests": "ClockSkew LowLimit",
    "it installs packages": """
        UpdatesMisconfigured HAProxyMissing NatNeedsWireGuard SourceProgramMissing""",
}


def reported_reasons() -> Iterator[str]:
    """Yield every capitalised word that is a string in a module that creates problems, so that none is missed."""
    for path in PACKAGE.rglob("*.py"):
        source = path.read_text()
        if re.search(r"(?<!class )\b(Host)?Problem\(", source) and not str(path.relative_to(PACKAGE)).startswith(
            DOCTOR_ONLY
        ):
            constants = (node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant))
            yield from (each for each in constants if isinstance(each, str) and re.fullmatch(r"[A-Z]+[a-z]\w*", each))


def reasons_with_a_test() -> Iterator[str]:
    for path in TESTS.rglob("test_*.py"):
        for arguments in re.findall(r"(?m)^@fixes\(([^)]*)\)", path.read_text()):
            yield from re.findall(r"\w+", arguments)


def test_every_reason_has_a_test_of_its_advice_or_an_explanation():
    reported = {*reported_reasons(), *FROM_ELSEWHERE.split(), *UNHEALTHY_REASONS}
    reported -= {*NOT_REASONS.split(), *(e.name for e in kinds.KINDS)}
    explained = set(" ".join((*NO_COMMAND.values(), *NOT_RUN.values())).split())
    tested = set(reasons_with_a_test())
    assert not tested & explained
    missing = reported - tested - explained
    assert not missing, f"add a test with @fixes for: {' '.join(sorted(missing))}"
    assert tested | explained <= reported
