"""The volumes of a pod. Unsupported sources are kept as plain objects, so that no data is lost.

Import these through ``api.pods.pod``. Source: the Kubernetes API reference, "Volume".
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, about, always
from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.container import ObjectFieldSelector, ResourceFieldSelector
from orchestr8.api.storage.claim import PersistentVolumeClaimTemplate


class KeyToPath(ApiStruct, frozen=True, kw_only=True):
    """A KeyToPath maps a key to a file in the volume."""

    key: Annotated[str, about("Key of the entry.")] = always("")
    mode: Annotated[Int32 | None, about("Permissions of this file.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    user: Annotated[Int64 | None, about("Owner of this file.", zero_matters=True)] = None


class EmptyDirVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An EmptyDirVolumeSource is a directory that is empty when the pod starts and is deleted with the pod."""

    medium: Annotated[str | None, about("Memory to store the directory in RAM. Defaults to the node's disk.")] = None
    mode: Annotated[Int32 | None, about("Permissions of the directory.", zero_matters=True)] = None
    size_limit: Annotated[Quantity | None, about("Maximum size of the volume.")] = None


class HostPathVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A HostPathVolumeSource is a file or directory on the node."""

    path: Annotated[str, about("Path on the node.")] = always("")
    type: Annotated[
        str | None, about("Required file type, such as Directory or File. Empty skips the check.", zero_matters=True)
    ] = None


class ConfigMapVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapVolumeSource provides the entries of a ConfigMap as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files. Defaults to 0644.", zero_matters=True)] = (
        None
    )
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[
        tuple[KeyToPath, ...], about("Maps keys to files. If unset, every key becomes a file of the same name.")
    ] = ()
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether the ConfigMap or its keys may be missing.", zero_matters=True)] = (
        None
    )


class SecretVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A SecretVolumeSource provides the entries of a Secret as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files. Defaults to 0644.", zero_matters=True)] = (
        None
    )
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[
        tuple[KeyToPath, ...], about("Maps keys to files. If unset, every key becomes a file of the same name.")
    ] = ()
    optional: Annotated[bool | None, about("Whether the Secret or its keys may be missing.", zero_matters=True)] = None
    secret_name: Annotated[str | None, about("Name of the Secret.")] = None


class PersistentVolumeClaimVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A PersistentVolumeClaimVolumeSource refers to a claim for storage that outlives the pod."""

    claim_name: Annotated[str, about("Name of the claim.")] = always("")
    read_only: Annotated[bool | None, about("Whether the mount is read-only.")] = None


class NFSVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An NFSVolumeSource is a directory that an NFS server exports."""

    path: Annotated[str, about("Path that the server exports.")] = always("")
    read_only: Annotated[bool | None, about("Whether the mount is read-only.")] = None
    server: Annotated[str, about("Host name or IP address of the server.")] = always("")


class DownwardAPIVolumeFile(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIVolumeFile is a file that holds a pod field or a container's resource request or limit."""

    field_ref: Annotated[ObjectFieldSelector | None, about("A field of the pod.")] = None
    mode: Annotated[Int32 | None, about("Permissions of this file.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    resource_field_ref: Annotated[
        ResourceFieldSelector | None, about("A resource limit or request of a container.")
    ] = None
    user: Annotated[Int64 | None, about("Owner of this file.", zero_matters=True)] = None


class DownwardAPIVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIVolumeSource provides fields of the pod as files."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files. Defaults to 0644.", zero_matters=True)] = (
        None
    )
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    items: Annotated[tuple[DownwardAPIVolumeFile, ...], about("Files to create.")] = ()


class ConfigMapProjection(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapProjection adds the entries of a ConfigMap to a projected volume."""

    items: Annotated[
        tuple[KeyToPath, ...], about("Maps keys to files. If unset, every key becomes a file of the same name.")
    ] = ()
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether the ConfigMap or its keys may be missing.", zero_matters=True)] = (
        None
    )


class SecretProjection(ApiStruct, frozen=True, kw_only=True):
    """A SecretProjection adds the entries of a Secret to a projected volume."""

    items: Annotated[
        tuple[KeyToPath, ...], about("Maps keys to files. If unset, every key becomes a file of the same name.")
    ] = ()
    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether the Secret or its keys may be missing.", zero_matters=True)] = None


class DownwardAPIProjection(ApiStruct, frozen=True, kw_only=True):
    """A DownwardAPIProjection adds files with fields of the pod to a projected volume."""

    items: Annotated[tuple[DownwardAPIVolumeFile, ...], about("Files to create.")] = ()


class ServiceAccountTokenProjection(ApiStruct, frozen=True, kw_only=True):
    """A ServiceAccountTokenProjection adds a token for the pod's ServiceAccount, renewed before it expires."""

    audience: Annotated[str | None, about("Intended recipient of the token. Defaults to this cluster's API.")] = None
    expiration_seconds: Annotated[
        Int64 | None, about("Lifetime of the token, at least 600 seconds. Defaults to one hour.", zero_matters=True)
    ] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    user: Annotated[Int64 | None, about("Owner of the file.", zero_matters=True)] = None


class ClusterTrustBundleProjection(ApiStruct, frozen=True, kw_only=True):
    """A ClusterTrustBundleProjection adds a file with the certificates of one or several ClusterTrustBundles."""

    label_selector: Annotated[
        LabelSelector | None, about("Selects among the signer's bundles. Empty selects all, and unset selects none.")
    ] = None
    name: Annotated[str | None, about("Name of a single bundle.")] = None
    optional: Annotated[
        bool | None, about("Whether the file may be empty if no bundle is found.", zero_matters=True)
    ] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    signer_name: Annotated[str | None, about("Signer whose bundles to select.")] = None
    user: Annotated[Int64 | None, about("Owner of the file.", zero_matters=True)] = None


class PodCertificateProjection(ApiStruct, frozen=True, kw_only=True):
    """A PodCertificateProjection adds a private key and a certificate from a signer, renewed before it expires."""

    certificate_chain_path: Annotated[str | None, about("File for the certificate chain only.")] = None
    credential_bundle_path: Annotated[str | None, about("File for both the key and the certificate chain.")] = None
    key_path: Annotated[str | None, about("File for the private key only.")] = None
    key_type: Annotated[str, about("RSA3072, RSA4096, ECDSAP256, ECDSAP384, ECDSAP521 or ED25519.")] = always("")
    max_expiration_seconds: Annotated[
        Int32 | None,
        about("Maximum lifetime of a certificate, from one hour to 91 days. Defaults to one day.", zero_matters=True),
    ] = None
    signer_name: Annotated[str, about("Requested signer.")] = always("")
    user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    user_annotations: Annotated[dict[str, str], about("Additional data to pass to the signer.")] = {}

    @property
    def paths(self) -> dict[str, str]:
        """Return the requested file paths, keyed by field name."""
        named = {
            "certificateChainPath": self.certificate_chain_path,
            "credentialBundlePath": self.credential_bundle_path,
            "keyPath": self.key_path,
        }
        return {field: path for field, path in named.items() if path}


class VolumeProjection(ApiStruct, frozen=True, kw_only=True):
    """A VolumeProjection is one source of a projected volume."""

    cluster_trust_bundle: Annotated[
        ClusterTrustBundleProjection | None, about("CA certificates from ClusterTrustBundles.")
    ] = None
    config_map: Annotated[ConfigMapProjection | None, about("Entries of a ConfigMap.")] = None
    downward_api: Annotated[DownwardAPIProjection | None, about("Fields of the pod.")] = None
    pod_certificate: Annotated[PodCertificateProjection | None, about("A key and a certificate for the pod.")] = None
    secret: Annotated[SecretProjection | None, about("Entries of a Secret.")] = None
    service_account_token: Annotated[
        ServiceAccountTokenProjection | None, about("A token for the pod's service account.")
    ] = None


class ProjectedVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A ProjectedVolumeSource combines files from several sources in one directory."""

    default_mode: Annotated[Int32 | None, about("Permissions of the files. Defaults to 0644.", zero_matters=True)] = (
        None
    )
    default_user: Annotated[Int64 | None, about("Owner of the files.", zero_matters=True)] = None
    sources: Annotated[tuple[VolumeProjection, ...], about("Sources of the files.")] = ()


class EphemeralVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An EphemeralVolumeSource is storage that is claimed for one pod and deleted with the pod."""

    volume_claim_template: Annotated[
        PersistentVolumeClaimTemplate | None,
        about("Template of the claim, which is named after the pod and the volume."),
    ] = None


class ImageVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """An ImageVolumeSource provides the files of an image, read-only."""

    pull_policy: Annotated[
        str | None, about("When to pull the image: Always, IfNotPresent or Never. The default depends on the tag.")
    ] = None
    reference: Annotated[str | None, about("Name of the image, as for a container.")] = None


class Volume(ApiStruct, frozen=True, kw_only=True):
    """A Volume is storage that the containers of a pod can mount. It has exactly one source."""

    name: Annotated[str, about("Name by which containers mount the volume.")] = always("")
    aws_elastic_block_store: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    azure_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    azure_file: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    cephfs: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    cinder: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    config_map: Annotated[ConfigMapVolumeSource | None, about("Files from a ConfigMap.")] = None
    csi: Annotated[dict[str, Any] | None, about("A volume that a CSI driver creates for this pod.")] = None
    downward_api: Annotated[DownwardAPIVolumeSource | None, about("Files from the pod's own fields.")] = None
    empty_dir: Annotated[EmptyDirVolumeSource | None, about("A temporary directory for the pod.")] = None
    ephemeral: Annotated[EphemeralVolumeSource | None, about("Storage claimed for this pod only.")] = None
    fc: Annotated[dict[str, Any] | None, about("A Fibre Channel disk. Not supported yet.")] = None
    flex_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    flocker: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    gce_persistent_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    git_repo: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    glusterfs: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    host_path: Annotated[HostPathVolumeSource | None, about("A file or directory on the node.")] = None
    image: Annotated[ImageVolumeSource | None, about("The files of an image, read-only.")] = None
    iscsi: Annotated[dict[str, Any] | None, about("An iSCSI disk. Not supported yet.")] = None
    nfs: Annotated[NFSVolumeSource | None, about("An NFS share.")] = None
    persistent_volume_claim: Annotated[
        PersistentVolumeClaimVolumeSource | None, about("Storage that outlives the pod.")
    ] = None
    photon_persistent_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    portworx_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    projected: Annotated[ProjectedVolumeSource | None, about("Files from several sources.")] = None
    quobyte: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    rbd: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    scale_io: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    secret: Annotated[SecretVolumeSource | None, about("Files from a Secret.")] = None
    storageos: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    vsphere_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
