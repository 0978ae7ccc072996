"""The part of a translator that both dialects share: naming statements, skipping them, and collecting warnings."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from orchestr8.applications.databases.dumps.scanner import Statement
from orchestr8.errors import BadRequest

END_OF_INPUT = "-- end of the import"
SEVERAL_DATABASES = "it has several databases: dump only the one to import"
_TITLE_ENDS = ("(", "=", "as", "from", "is", "like", "partition", "select", "using", "values", "with")
_TITLE_TOKENS, _MOST_TITLES, _MOST_NAMES, _NAME_CHARS = 12, 200_000, 50, 200


class UnusableStatement(BadRequest):
    """The dump is refused. If there is a ``title``, it can be imported without the statements that begin with it."""

    def __init__(self, message: str, title: str) -> None:
        super().__init__(message)
        self.title = title


class SqlToken(NamedTuple):
    """``word`` is in lower case unless it is quoted. For a string, it is only the quote."""

    word: str
    start: int
    end: int


def decode(text: bytes) -> str:
    return text.decode(errors="surrogateescape")


def encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def unquote(word: str) -> str:
    """Return the name that an identifier stands for."""
    quote = word[:1]
    return word[1:-1].replace(quote * 2, quote) if quote in ('"', "`") else word


def replace_spans(text: bytes, changes: Iterable[tuple[int, int, bytes]]) -> bytes:
    """Replace each span from a start to an end, and keep the number of lines. The first of overlapping spans wins."""
    pieces, position = [], 0
    for start, end, new in sorted(changes):
        if start >= position:
            pieces += [text[position:start], new, b"\n" * text.count(b"\n", start, end)]
            position = end
    return b"".join([*pieces, text[position:]])


class Translator(ABC):
    """Translates one dump once. ``skipped`` has the first words of the statements that the user wants to leave out."""

    def __init__(self, skipped: Sequence[str]) -> None:
        self.on_title: Callable[[int, str], None] = lambda line, title: None
        self._titled_lines: set[int] = set()
        self._names: dict[str, dict[str, None]] = {}
        self._skipped = [
            [unquote(each.word) for each in self._tokenize(Statement(text, text, 0))] for text in map(encode, skipped)
        ]

    @abstractmethod
    def translate(self) -> Iterator[bytes]:
        """Yield the input of the import script. Raises BadRequest."""

    @abstractmethod
    def _tokenize(self, statement: Statement) -> Iterator[SqlToken]: ...

    def script_arguments(self) -> list[str]:
        """Return what the script must prepare, once the whole dump has been translated."""
        return []

    def warnings(self) -> list[str]:
        return [
            text.replace("{}", ", ".join(islice(names, _MOST_NAMES)) + (" and more" * (len(names) > _MOST_NAMES)))
            for text, names in self._names.items()
        ]

    def _warn(self, text: str, name: str = "") -> None:
        """Add a name to the list that replaces {} in the text."""
        if len(names := self._names.setdefault(text, {})) <= _MOST_NAMES:
            names[encode(name[:_NAME_CHARS]).decode(errors="replace")] = None

    def _is_skipped(self, statement: Statement) -> bool:
        for words in filter(None, self._skipped):
            if words == [unquote(each.word) for each in islice(self._tokenize(statement), len(words))]:
                self._warn("left out as requested: {}", self._title(statement))
                return True
        return False

    def _remember_title(self, statement: Statement, line: int) -> None:
        """``line`` is the one that the client's error would name. A line with several statements has no title."""
        if len(self._titled_lines) < _MOST_TITLES:
            self.on_title(line, "" if line in self._titled_lines else self._title(statement))
            self._titled_lines.add(line)

    def _title(self, statement: Statement) -> str:
        """Return the first words, such as "CREATE TABLE public.orders"."""
        title, end = b"", 0
        for token in islice(self._tokenize(statement), _TITLE_TOKENS):
            if title and (token.word in _TITLE_ENDS or token.word == "'" or token.end - token.start > _NAME_CHARS):
                break
            title += b" " * (token.start > end) + statement.text[token.start : token.end][:_NAME_CHARS]
            end = token.end
        return title.decode(errors="replace").strip()
