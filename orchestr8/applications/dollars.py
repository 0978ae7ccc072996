"""Keep an application's variables and commands as they were typed. Pure.

Nodes expand ``$(NAME)`` and ``$$`` in a container's variables, command and arguments, which would corrupt a password.
"""

from __future__ import annotations

import re


def escape_dollars(text: str) -> str:
    return re.sub(r"\$(?=[$(])", "$$", text)


def unescape_dollars(text: str) -> str:
    return text.replace("$$", "$")
