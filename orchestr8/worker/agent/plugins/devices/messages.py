"""The messages of device plugins and DRA plugins. Source: the kubelet's deviceplugin/v1beta1 and dra/v1 APIs."""

from __future__ import annotations

from typing import Annotated

from orchestr8.worker.grpc.messages import Message


class RegisterRequest(Message):
    version: Annotated[str, 1] = ""
    endpoint: Annotated[str, 2] = ""
    resource_name: Annotated[str, 3] = ""


class DevicePluginOptions(Message):
    pre_start_required: Annotated[bool, 1] = False
    get_preferred_allocation_available: Annotated[bool, 2] = False


class ListedDevice(Message):
    id: Annotated[str, 1] = ""
    health: Annotated[str, 2] = ""


class ListAndWatchResponse(Message):
    devices: Annotated[list[ListedDevice], 1] = []


class DeviceIds(Message):
    """The devices of one container. Only a request for a preferred allocation has ``allocation_size``."""

    ids: Annotated[list[str], 1] = []
    allocation_size: Annotated[int, 3] = 0


class ContainerDeviceIds(Message):
    """The request of Allocate, and the request and response of GetPreferredAllocation."""

    containers: Annotated[list[DeviceIds], 1] = []


class AllocatedMount(Message):
    container_path: Annotated[str, 1] = ""
    host_path: Annotated[str, 2] = ""
    read_only: Annotated[bool, 3] = False


class AllocatedDeviceFile(Message):
    container_path: Annotated[str, 1] = ""
    host_path: Annotated[str, 2] = ""
    permissions: Annotated[str, 3] = ""


class AllocatedCdiDevice(Message):
    name: Annotated[str, 1] = ""


class ContainerAllocateResponse(Message):
    envs: Annotated[dict[str, str], 1] = {}
    mounts: Annotated[list[AllocatedMount], 2] = []
    devices: Annotated[list[AllocatedDeviceFile], 3] = []
    annotations: Annotated[dict[str, str], 4] = {}
    cdi_devices: Annotated[list[AllocatedCdiDevice], 5] = []


class AllocateResponse(Message):
    containers: Annotated[list[ContainerAllocateResponse], 1] = []


class DraClaim(Message):
    namespace: Annotated[str, 1]
    uid: Annotated[str, 2]
    name: Annotated[str, 3]


class DraRequest(Message):
    claims: Annotated[list[DraClaim], 1]


class PreparedDevice(Message):
    request_names: Annotated[list[str], 1] = []
    cdi_device_ids: Annotated[list[str], 4] = []


class PrepareResult(Message):
    devices: Annotated[list[PreparedDevice], 1] = []
    error: Annotated[str, 2] = ""


class NodePrepareResourcesResponse(Message):
    claims: Annotated[dict[str, PrepareResult], 1] = {}


class UnprepareResult(Message):
    error: Annotated[str, 1] = ""


class NodeUnprepareResourcesResponse(Message):
    claims: Annotated[dict[str, UnprepareResult], 1] = {}
