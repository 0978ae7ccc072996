"""Runs the credential plugin in a kubeconfig's ``exec`` entry to get a bearer token.

Format: Kubernetes reference, client.authentication.k8s.io v1.
"""

from __future__ import annotations

import datetime as dt
import json
import math
import os
import re
import threading
import time
from pathlib import Path
from typing import Any

from orchestr8.errors import ConfigError, Unauthenticated
from orchestr8.util.programs import ProgramTimeout, run_program

V1BETA1 = "client.authentication.k8s.io/v1beta1"
_API_VERSIONS = ("client.authentication.k8s.io/v1", V1BETA1)
_TIMEOUT_SECONDS = 600  # long enough for a login in a browser


class ExecPlugin:
    """A callable that returns the plugin's token. The plugin runs on the first call, and when its token expires."""

    def __init__(self, kubeconfig: Path, entry: Any, cluster: dict[str, Any]) -> None:
        """``cluster`` is passed to a plugin that sets provideClusterInfo. Raises ConfigError."""
        if not isinstance(entry, dict) or not entry.get("command"):
            raise ConfigError(f"{kubeconfig}: user.exec.command is required")
        if entry.get("apiVersion") not in _API_VERSIONS:
            raise ConfigError(f"{kubeconfig}: user.exec.apiVersion must be {' or '.join(_API_VERSIONS)}")
        if not isinstance(arguments := entry.get("args") or [], list):
            raise ConfigError(f"{kubeconfig}: user.exec.args must be a list")
        try:
            self._environment = {str(each["name"]): str(each["value"]) for each in entry.get("env") or ()}
        except (KeyError, TypeError) as error:
            raise ConfigError(f"{kubeconfig}: each item of user.exec.env must have a name and a value") from error
        command = str(entry["command"])
        self._command = str(kubeconfig.absolute().parent / command) if "/" in command else command
        self.arguments = [str(each) for each in arguments]
        self._entry, self._cluster = entry, cluster
        self._lock = threading.Lock()
        self._token, self._expires = "", 0.0

    def __call__(self) -> str:
        """Return a current token. Raises ConfigError and Unauthenticated. This call blocks."""
        with self._lock:
            if time.time() >= self._expires:
                self._token, self._expires = self._parse_output(self._run())
            return self._token

    def _run(self) -> bytes:
        import subprocess  # imported late to keep startup fast

        mode = self._entry.get("interactiveMode")
        is_interactive = mode != "Never" and os.isatty(0)
        if mode == "Always" and not is_interactive:
            raise ConfigError(f"the credential plugin {self._command} needs a terminal (interactiveMode: Always)")
        spec: dict[str, Any] = {"interactive": is_interactive}
        if self._entry.get("provideClusterInfo"):
            spec["cluster"] = self._cluster
        request = {"apiVersion": self._entry["apiVersion"], "kind": "ExecCredential", "spec": spec}
        try:
            result = run_program(
                [self._command, *self.arguments],
                env={**os.environ, **self._environment, "KUBERNETES_EXEC_INFO": json.dumps(request)},
                stdin=None if is_interactive else subprocess.DEVNULL,
                stderr=None,
                seconds=_TIMEOUT_SECONDS,
            )
        except ProgramTimeout:
            raise Unauthenticated(f"the credential plugin {self._command} timed out") from None
        except (OSError, ValueError) as error:
            fix = self._entry.get("installHint") or "install it, or correct user.exec.command in the kubeconfig"
            raise ConfigError(f"cannot run the credential plugin {self._command} ({error}): {fix}") from error
        if result.returncode:
            raise Unauthenticated(f"the credential plugin {self._command} failed with exit code {result.returncode}")
        return result.stdout

    def _parse_output(self, output: bytes) -> tuple[str, float]:
        try:
            status = json.loads(output)["status"]
            token, expiry = status["token"], status.get("expirationTimestamp")
            if re.fullmatch(r"[!-~]+", token):
                return token, dt.datetime.fromisoformat(expiry).timestamp() if expiry else math.inf
        except (ValueError, KeyError, TypeError):
            pass  # the output may contain a secret, so the error must not quote it
        raise ConfigError(
            f"the credential plugin {self._command} did not print an ExecCredential with a valid status.token; "
            "plugins that return a client certificate are not supported"
        )
