"""Checks text before it is converted to an integer. Pure."""


def is_whole_number(text: str) -> bool:
    """Return whether the text is 1 to 20 ASCII digits. ``str.isdigit`` also accepts text that ``int`` rejects: "²"."""
    return text.isascii() and text.isdecimal() and len(text) <= 20
