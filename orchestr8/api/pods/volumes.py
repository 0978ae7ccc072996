"""Define the volumes of a pod. Sources that are not mounted yet are kept as plain objects, so that nothing is lost.

Import these through ``api.pods.pod``. Source: the Kubernetes API reference, "Volume".
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, about, always
from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.container import ObjectFieldSelector, ResourceFieldSelector
from orchestr8.api.storage.claim import PersistentVolumeClaimTemplate


class KeyToPath(ApiStruct, frozen=True, kw_only=True):
    """A KeyToPath puts one entry into a file."""

    key: Annotated[str, about("Key of the entry.")] = always("")
    mode: Annotated[Int32 | None, about("Permissions of this file.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    user: Annotated[Int64 | None, about("Owner of this file.", zero_matters=True)] = None


class EmptyDirVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An EmptyDirVolumeSource is a folder that is empty when the pod starts and is deleted with the pod."""

    medium: Annotated[str | None, about("Memory keeps the folder in memory; empty: on the node's disk.")] = None
    mode: Annotated[Int32 | None, about("Permissions of the file or folder.", zero_matters=True)] = None
    size_limit: Annotated[Quantity | None, about("The most it may hold.")] = None


class HostPathVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A HostPathVolumeSource is a file or folder of the node itself."""

    path: Annotated[str, about("Path on the node.")] = always("")
    type: Annotated[
        str | None, about("What must be there, such as Directory or File; empty: no check.", zero_matters=True)
    ] = None


class ConfigMapVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapVolumeSource provides the entries of a ConfigMap as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files, 0644 unless set.", zero_matters=True)] = None
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[
        tuple[KeyToPath, ...], about("Which entries become which files; unset: all, each under its key.")
    ] = ()
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class SecretVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A SecretVolumeSource provides the entries of a Secret as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files, 0644 unless set.", zero_matters=True)] = None
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[
        tuple[KeyToPath, ...], about("Which entries become which files; unset: all, each under its key.")
    ] = ()
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None
    secret_name: Annotated[str | None, about("Name of the Secret.")] = None


class PersistentVolumeClaimVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A PersistentVolumeClaimVolumeSource names a claim on storage that outlives the pod."""

    claim_name: Annotated[str, about("Name of the claim.")] = always("")
    read_only: Annotated[bool | None, about("Whether writing is impossible.")] = None


class NFSVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An NFSVolumeSource is a folder that an NFS server exports."""

    path: Annotated[str, about("Path that the server exports.")] = always("")
    read_only: Annotated[bool | None, about("Whether writing is impossible.")] = None
    server: Annotated[str, about("Host name or address of the server.")] = always("")


class DownwardAPIVolumeFile(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIVolumeFile is a file with a field of the pod or a resource of a container."""

    field_ref: Annotated[ObjectFieldSelector | None, about("A field of the pod.")] = None
    mode: Annotated[Int32 | None, about("Permissions of this file.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    resource_field_ref: Annotated[ResourceFieldSelector | None, about("A resource of a container.")] = None
    user: Annotated[Int64 | None, about("Owner of this file.", zero_matters=True)] = None


class DownwardAPIVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIVolumeSource provides fields of the pod as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files, 0644 unless set.", zero_matters=True)] = None
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[tuple[DownwardAPIVolumeFile, ...], about("The files.")] = ()


class ConfigMapProjection(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapProjection adds the entries of a ConfigMap to a projected volume."""

    items: Annotated[
        tuple[KeyToPath, ...], about("Which entries become which files; unset: all, each under its key.")
    ] = ()
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class SecretProjection(ApiStruct, frozen=True, kw_only=True):
    """A SecretProjection adds the entries of a Secret to a projected volume."""

    items: Annotated[
        tuple[KeyToPath, ...], about("Which entries become which files; unset: all, each under its key.")
    ] = ()
    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class DownwardAPIProjection(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIProjection adds files with fields of the pod to a projected volume."""

    items: Annotated[tuple[DownwardAPIVolumeFile, ...], about("The files.")] = ()


class ServiceAccountTokenProjection(ApiStruct, frozen=True, kw_only=True):
    """A ServiceAccountTokenProjection adds a token of the pod's ServiceAccount, renewed before it expires."""

    audience: Annotated[str | None, about("Who may accept the token; unset: this cluster's API.")] = None
    expiration_seconds: Annotated[
        Int64 | None, about("How long a token is good: 600 seconds at least, an hour unless set.", zero_matters=True)
    ] = None
    path: Annotated[str, about("The file, relative to the volume.")] = always("")
    user: Annotated[Int64 | None, about("Owner of the file.", zero_matters=True)] = None


class ClusterTrustBundleProjection(ApiStruct, frozen=True, kw_only=True):
    """A ClusterTrustBundleProjection adds a file with the certificates of one or several ClusterTrustBundles."""

    label_selector: Annotated[
        LabelSelector | None, about("Which of the signer's bundles; empty: all; unset: none.")
    ] = None
    name: Annotated[str | None, about("Name of one bundle.")] = None
    optional: Annotated[
        bool | None, about("Whether the file may be empty for want of a bundle.", zero_matters=True)
    ] = None
    path: Annotated[str, about("The file, relative to the volume.")] = always("")
    signer_name: Annotated[str | None, about("The signer whose bundles are meant.")] = None
    user: Annotated[Int64 | None, about("Owner of the file.", zero_matters=True)] = None


class PodCertificateProjection(ApiStruct, frozen=True, kw_only=True):
    """A PodCertificateProjection adds a private key and a signer's certificate for it, renewed before it expires."""

    certificate_chain_path: Annotated[str | None, about("The file for the certificates alone.")] = None
    credential_bundle_path: Annotated[str | None, about("The file for the key and the certificates together.")] = None
    key_path: Annotated[str | None, about("The file for the key alone.")] = None
    key_type: Annotated[str, about("RSA3072, RSA4096, ECDSAP256, ECDSAP384, ECDSAP521 or ED25519.")] = always("")
    max_expiration_seconds: Annotated[
        Int32 | None,
        about("How long a certificate may be good: an hour to 91 days, a day unless set.", zero_matters=True),
    ] = None
    signer_name: Annotated[str, about("Who shall sign.")] = always("")
    user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    user_annotations: Annotated[dict[str, str], about("What the signer is told besides.")] = {}

    @property
    def paths(self) -> dict[str, str]:
        """Return the files that are asked for, by the name of their field."""
        named = {
            "certificateChainPath": self.certificate_chain_path,
            "credentialBundlePath": self.credential_bundle_path,
            "keyPath": self.key_path,
        }
        return {field: path for field, path in named.items() if path}


class VolumeProjection(ApiStruct, frozen=True, kw_only=True):
    """A VolumeProjection is one source of a projected volume."""

    cluster_trust_bundle: Annotated[ClusterTrustBundleProjection | None, about("Certificates to trust.")] = None
    config_map: Annotated[ConfigMapProjection | None, about("Entries of a ConfigMap.")] = None
    downward_api: Annotated[DownwardAPIProjection | None, about("Fields of the pod.")] = None
    pod_certificate: Annotated[PodCertificateProjection | None, about("A key and a certificate for the pod.")] = None
    secret: Annotated[SecretProjection | None, about("Entries of a Secret.")] = None
    service_account_token: Annotated[
        ServiceAccountTokenProjection | None, about("A token of the pod's service account.")
    ] = None


class ProjectedVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A ProjectedVolumeSource provides the files of several sources in one folder."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files, 0644 unless set.", zero_matters=True)] = None
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    sources: Annotated[tuple[VolumeProjection, ...], about("Where the files come from.")] = ()


class EphemeralVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An EphemeralVolumeSource is storage that is claimed for one pod and deleted with the pod."""

    volume_claim_template: Annotated[
        PersistentVolumeClaimTemplate | None, about("The claim to make, named after the pod and the volume.")
    ] = None


class ImageVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An ImageVolumeSource provides the files of an image, read-only."""

    pull_policy: Annotated[
        str | None, about("When the image is pulled: Always, IfNotPresent or Never; by its tag unless set.")
    ] = None
    reference: Annotated[str | None, about("Name of the image, as for a container.")] = None


class Volume(ApiStruct, frozen=True, kw_only=True):
    """A Volume is storage that the containers of a pod can mount. It has one source."""

    name: Annotated[str, about("Name by which containers mount the volume.")] = always("")
    aws_elastic_block_store: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    azure_disk: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    azure_file: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    cephfs: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    cinder: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    config_map: Annotated[ConfigMapVolumeSource | None, about("Files made from a ConfigMap.")] = None
    csi: Annotated[dict[str, Any] | None, about("Storage of a CSI driver. Not mounted yet.")] = None
    downward_api: Annotated[DownwardAPIVolumeSource | None, about("Files made from the pod's own fields.")] = None
    empty_dir: Annotated[EmptyDirVolumeSource | None, about("An empty folder of the pod's own.")] = None
    ephemeral: Annotated[EphemeralVolumeSource | None, about("Storage claimed for this pod alone.")] = None
    fc: Annotated[dict[str, Any] | None, about("A Fibre Channel disk. Not mounted yet.")] = None
    flex_volume: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    flocker: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    gce_persistent_disk: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    git_repo: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    glusterfs: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    host_path: Annotated[HostPathVolumeSource | None, about("A path of the node.")] = None
    image: Annotated[ImageVolumeSource | None, about("The files of an image, read-only.")] = None
    iscsi: Annotated[dict[str, Any] | None, about("An iSCSI disk. Not mounted yet.")] = None
    nfs: Annotated[NFSVolumeSource | None, about("An NFS share.")] = None
    persistent_volume_claim: Annotated[
        PersistentVolumeClaimVolumeSource | None, about("Storage that outlives the pod.")
    ] = None
    photon_persistent_disk: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    portworx_volume: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    projected: Annotated[ProjectedVolumeSource | None, about("Files from several sources.")] = None
    quobyte: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    rbd: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    scale_io: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    secret: Annotated[SecretVolumeSource | None, about("Files made from a Secret.")] = None
    storageos: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
    vsphere_volume: Annotated[dict[str, Any] | None, about("An old kind of storage. Not mounted.")] = None
