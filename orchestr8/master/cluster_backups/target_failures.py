"""Names the part of a new backup target that made restic fail, so that a form can show it there. Pure."""

from __future__ import annotations

import re

from orchestr8.backup.restic.address import CA_CERTIFICATE, KNOWN_HOSTS, SECRET_KEY, SSH_KEY
from orchestr8.errors import BadField

_UNREACHABLE = re.compile(
    r"(?i)connection refused|no such host|no route to host|unreachable|not resolve|timed out|i/o timeout"
)
_NO_ANSWER = "The cluster cannot reach this server. Check its name and port, and that it is up."
# The first pattern that matches applies.
_CAUSES = {
    "s3": (
        (
            re.compile("certificate is not valid"),
            f"credentials.{CA_CERTIFICATE}",
            "The endpoint's certificate is not trusted. Check the endpoint's name, or enter its private CA here.",
        ),
        (
            re.compile("that this key may use the bucket"),
            f"credentials.{SECRET_KEY}",
            "The server refused these keys. Check both, the region, and that they may use the bucket.",
        ),
        (re.compile("(?i)bucket does not exist|no such ?bucket"), "host", "The server has no bucket of this name."),
        (_UNREACHABLE, "endpoint", _NO_ANSWER),
    ),
    "sftp": (
        (re.compile("(?i)host key"), f"credentials.{KNOWN_HOSTS}", "The server does not have this host key."),
        (
            re.compile(r"Permission denied \(|Load key"),
            f"credentials.{SSH_KEY}",
            "The server refused this key. Check the user, and that the key has no passphrase.",
        ),
        (_UNREACHABLE, "host", _NO_ANSWER),
        (
            re.compile("unable to start the sftp session"),
            "host",
            "The cluster cannot log in. Check that the server is up, accepts the private key and has this host key.",
        ),
        (re.compile("permission denied"), "path", "The user may not write to this directory."),
    ),
    "file": ((re.compile("permission denied"), "path", "The master may not write to this directory."),),
}


def locate_failure(scheme: str, message: str) -> BadField:
    """Return an error with the same message, and with a field if the cause is known."""
    if "another recovery key" in message:
        return BadField(message, "path", "This place has the backups of another cluster. Choose another one.")
    found = ((field, advice) for pattern, field, advice in _CAUSES[scheme] if pattern.search(message))
    return BadField(message, *next(found, ()))
