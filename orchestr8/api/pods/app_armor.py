"""Convert the legacy AppArmor annotations to the appArmorProfile field.

Sources: Kubernetes, "Restrict a Container's Access to Resources with AppArmor", and its API server's behaviour.
"""

from __future__ import annotations

from orchestr8.api.fields import change, fill
from orchestr8.api.pods.pod import AppArmorProfile, Container, Pod, PodSpec, PodTemplateSpec, SecurityContext

_PREFIX = "container.apparmor.security.beta.kubernetes.io/"
_TYPES = {"runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}


def spec_with_annotated_profiles(pod: Pod | PodTemplateSpec) -> PodSpec:
    """Return the spec for a new pod. A container's own field wins, and the pod's profile is not repeated."""
    annotations, spec = pod.metadata.annotations, pod.spec
    if not any(key.startswith(_PREFIX) for key in annotations):
        return spec
    shared = spec.security_context.app_armor_profile if spec.security_context is not None else None

    def with_profile(container: Container) -> Container:
        profile = _profile(annotations.get(_PREFIX + container.name, ""))
        if profile in (None, shared):
            return container
        context = fill(container.security_context or SecurityContext(), app_armor_profile=profile)
        return change(container, security_context=context)

    return change(
        spec,
        containers=tuple(map(with_profile, spec.containers)),
        init_containers=tuple(map(with_profile, spec.init_containers)),
    )


def _profile(text: str) -> AppArmorProfile | None:
    if text in _TYPES:
        return AppArmorProfile(type=_TYPES[text])
    source, _, name = text.partition("/")
    return AppArmorProfile(type="Localhost", localhost_profile=name) if source == "localhost" and name else None
