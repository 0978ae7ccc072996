"""Keep the values that come from variables out of a service's pod template, which viewers can read. Pure.

Such a value may be a password. It goes into the service's Secret, and the container refers to it through a variable.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection

from msgspec.structs import replace

from orchestr8.api.pods.docker_options import HIDDEN_WORD
from orchestr8.applications import update_labels
from orchestr8.applications.dollars import unescape_dollars
from orchestr8.applications.names import object_name
from orchestr8.applications.release_request import RELEASE_WORD, release_command_words
from orchestr8.applications.variables import secret_key, secret_variable
from orchestr8.compose.coolify.dialect import MARKER
from orchestr8.compose.coolify.references import CHECK_IN_VARIABLE, CHECK_VARIABLE, with_check_in_variable
from orchestr8.compose.files import INTERPOLATED, is_hidden
from orchestr8.compose.objects import Object, filled
from orchestr8.compose.project import Project, Service

_HIDDEN_LABEL = "(hidden)"
_READ_BY_CLUSTER = ("orchestr8.io/", "prometheus.io/")


def visible_labels(service: Service, key: str) -> dict[str, str | None]:
    """Return the service's ``labels`` or ``deploy.labels`` without the values that the Secret holds."""
    return _labels(service, key) | dict.fromkeys(_hidden_labels(service, key), _HIDDEN_LABEL)


def _labels(service: Service, key: str) -> dict[str, str | None]:
    return dict((service if key == "labels" else service.get("deploy", {})).get("labels", {}))


def _hidden_labels(service: Service, key: str) -> dict[str, str]:
    return {
        name: text
        for name, text in _labels(service, key).items()
        if text and is_hidden(service, f"{key}.{name}")
        if name not in update_labels.LABELS and not any(each in name for each in _READ_BY_CLUSTER)
    }


def with_hidden_check(service: Service) -> Service:
    """Let the shell read its health check from a variable."""
    if not is_hidden(service, "healthcheck.test") or (test := service["healthcheck"]["test"])[0] != "CMD-SHELL":
        return service
    if test != CHECK_IN_VARIABLE:
        service = with_check_in_variable(service)
    others = (each for each in service[INTERPOLATED] if each != "healthcheck.test")
    return service | {INTERPOLATED: [*others, f"environment.{CHECK_VARIABLE}"]}


def with_hidden_release_command(project: Project, main: str) -> Project:
    """Put the words of the release command into variables of the main service, whose pod template runs it."""
    if not project.hides_release_command or (service := project.services.get(main)) is None:
        return project
    words = release_command_words(project.settings.release_command) if project.settings.release_command else ()
    variables = {f"{RELEASE_WORD}{index}": word for index, word in enumerate(words)}
    hidden = [*service.get(INTERPOLATED, ()), *(f"environment.{each}" for each in variables)]
    service = service | {"environment": service["environment"] | variables, INTERPOLATED: hidden}
    settings = replace(project.settings, release_command=" ".join(f"$({each})" for each in variables))
    return dataclasses.replace(project, services={**project.services, main: service}, settings=settings)


def has_hidden_action(container: Object) -> bool:
    """Return whether the node must read the words of a probe or hook from the Secret."""
    return f"$({HIDDEN_WORD}" in str([container.get("readinessProbe"), container.get("lifecycle")])


class HiddenValues:
    """Collects the ``data`` of one service's Secret. ``generated`` are the variables that a template generates."""

    def __init__(self, name: str, service: Service, generated: Collection[str]) -> None:
        self.secret_name, self._service, self._generated = object_name(name, "variables"), service, generated
        self._words: list[Object] = []
        self.data = {
            secret_key(f"{key}.{label}"): text
            for key in ("labels", "deploy.labels")
            for label, text in _hidden_labels(service, key).items()
        }

    def hide(self, container: Object) -> Object:
        """Return the container with references in place of its interpolated values."""
        service, result = self._service, dict(container)
        variables = list(map(self._hide_variable, container.get("env", ())))
        # An empty entrypoint makes the command take its place.
        for field, keys in (("command", ("entrypoint", "command")), ("args", ("command",))):
            if field in container and is_hidden(service, *(keys[:1] if "args" in container else keys)):
                result[field] = [self._refer(unescape_dollars(word)) for word in container[field]]
        for field in ("readinessProbe", "startupProbe") if is_hidden(service, "healthcheck.test") else ():
            if field in container:
                result[field] = self._hide_action(container[field])
        for key, field in (("post_start", "postStart"), ("pre_stop", "preStop")):
            if is_hidden(service, f"{key}.command") and (hook := container.get("lifecycle", {}).get(field)):
                result["lifecycle"] = result["lifecycle"] | {field: self._hide_action(hook)}
        return result | filled(env=[*self._words, *variables])  # a variable can refer only to earlier ones

    def _hide_variable(self, variable: Object) -> Object:
        name, text = variable["name"], unescape_dollars(variable["value"])
        if not text or not is_hidden(self._service, f"environment.{name}"):
            return variable
        if any(each in self._generated for each in MARKER.findall(text)):
            return {"name": name, "value": self._refer(text)}
        return self._store(name, text)

    def _hide_action(self, action: Object) -> Object:
        return action | {"exec": {"command": list(map(self._refer, action["exec"]["command"]))}}

    def _refer(self, text: str) -> str:
        """Nodes expand nothing in a Secret, so the markers of generated values stay outside."""
        parts, start = [], 0
        for marker in (each for each in MARKER.finditer(text) if each[1] in self._generated):
            parts += [self._refer_to_part(text[start : marker.start()]), marker[0]]
            start = marker.end()
        return "".join((*parts, self._refer_to_part(text[start:])))

    def _refer_to_part(self, text: str) -> str:
        if not text:
            return ""
        name = f"{HIDDEN_WORD}{len(self._words)}"
        self._words.append(self._store(name, text))
        return f"$({name})"

    def _store(self, variable: str, text: str) -> Object:
        self.data[secret_key(variable)] = text
        return secret_variable(variable, self.secret_name)
