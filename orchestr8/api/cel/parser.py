"""Parse an expression into a tree. Source: the CEL language definition, "Syntax"."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from orchestr8.api.cel.tokens import CompilationFailed, Token, tokens
from orchestr8.api.cel.values import INT_MAX, INT_MIN

_PRECEDENCE = {
    mark: level
    for level, marks in enumerate(("||", "&&", "== != < <= > >= in", "+ -", "* / %"), start=1)
    for mark in marks.split()
}


class SyntaxNode(NamedTuple):
    """A node of the syntax tree.

    | kind | value | children |
    |---|---|---|
    | literal, name | the value or the name | |
    | field, optional_field | the field name | the operand |
    | call, method | the function, or an operator such as ``_+_`` | the receiver of a method, then the arguments |
    | logic | ``&&`` or ``||`` | all operands |
    | choice | | condition, then, else |
    | list, map, object | the type name, for an object | entries |
    | entry | whether it is optional | the key (except in a list) and the value |
    """

    kind: Literal[
        "literal", "name", "field", "optional_field", "call", "method", "logic", "choice",
        "list", "map", "object", "entry",
    ]  # fmt: skip
    position: int
    value: Any = None
    children: tuple[SyntaxNode, ...] = ()


def parse(text: str) -> SyntaxNode:
    """Parse an expression. Raises CompilationFailed, or RecursionError if it is nested too deeply."""
    return _Parser(text).parse_all()


def dotted_name(node: SyntaxNode) -> str:
    """Return the dotted name that a node represents, such as ``a.b.c``, or "" for other nodes."""
    parts = []
    while node.kind == "field":
        parts.append(node.value)
        node = node.children[0]
    return ".".join([node.value, *reversed(parts)]) if node.kind == "name" else ""


def referenced_names(root: SyntaxNode) -> set[str]:
    """Return the identifiers that an expression refers to. Names of fields and functions are not included."""
    names, pending = set(), [root]
    while pending:
        node = pending.pop()
        if node.kind == "name":
            names.add(node.value)
        pending.extend(node.children)
    return names


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens = tokens(text)
        self._next = next(self._tokens)

    def parse_all(self) -> SyntaxNode:
        node = self._expression()
        if self._next.kind != "end":
            raise self._unexpected("<EOF>")
        return node

    def _expression(self) -> SyntaxNode:
        condition, position = self._binary(1), self._next.position
        if not self._accept("?"):
            return condition
        then = self._binary(1)
        self._expect(":")
        return SyntaxNode("choice", position, None, (condition, then, self._expression()))

    def _binary(self, lowest: int) -> SyntaxNode:
        left = self._unary()
        while self._next.kind == "mark" and (level := _PRECEDENCE.get(self._next.text, 0)) >= lowest:
            operator = self._advance()
            operands = [left, self._binary(level + 1)]
            if operator.text in ("&&", "||"):
                while self._accept(operator.text):
                    operands.append(self._binary(level + 1))
                left = SyntaxNode("logic", operator.position, operator.text, tuple(operands))
            else:
                name = "@in" if operator.text == "in" else f"_{operator.text}_"
                left = SyntaxNode("call", operator.position, name, tuple(operands))
        return left

    def _unary(self) -> SyntaxNode:
        position = self._next.position
        if self._accept("!"):
            return SyntaxNode("call", position, "!_", (self._unary(),))
        if not self._accept("-"):
            return self._members(self._primary())
        if type(self._next.value) in (int, float):
            return self._members(_literal(-self._advance().value, position))
        return SyntaxNode("call", position, "-_", (self._unary(),))

    def _members(self, node: SyntaxNode) -> SyntaxNode:
        while True:
            position = self._next.position
            if self._accept("."):
                is_optional, name = self._accept("?"), self._field_name()
                if not is_optional and self._accept("("):
                    node = SyntaxNode("method", position, name, (node, *self._sequence(self._expression, ")")))
                else:
                    node = SyntaxNode("optional_field" if is_optional else "field", position, name, (node,))
            elif self._accept("["):
                node = SyntaxNode(
                    "call", position, "_[?_]" if self._accept("?") else "_[_]", (node, self._expression())
                )
                self._expect("]")
            elif self._next.text == "{" and (name := dotted_name(node)) and self._accept("{"):
                node = SyntaxNode("object", position, name, self._sequence(self._object_entry, "}"))
            else:
                return node

    def _primary(self) -> SyntaxNode:
        position = self._next.position
        if self._next.kind == "literal":
            return _literal(self._advance().value, position)
        if self._accept("("):
            node = self._expression()
            self._expect(")")
            return node
        if self._accept("["):
            return SyntaxNode("list", position, None, self._sequence(self._list_entry, "]"))
        if self._accept("{"):
            return SyntaxNode("map", position, None, self._sequence(self._map_entry, "}"))
        self._accept(".")
        if self._next.kind != "word":
            raise self._unexpected("a value")
        name = self._advance().text
        if self._accept("("):
            return SyntaxNode("call", position, name, self._sequence(self._expression, ")"))
        return SyntaxNode("name", position, name)

    def _list_entry(self) -> SyntaxNode:
        return SyntaxNode("entry", self._next.position, self._accept("?"), (self._expression(),))

    def _map_entry(self) -> SyntaxNode:
        position, is_optional, key = self._next.position, self._accept("?"), self._expression()
        self._expect(":")
        return SyntaxNode("entry", position, is_optional, (key, self._expression()))

    def _object_entry(self) -> SyntaxNode:
        position, is_optional, name = self._next.position, self._accept("?"), self._field_name()
        self._expect(":")
        return SyntaxNode("entry", position, is_optional, (SyntaxNode("literal", position, name), self._expression()))

    def _sequence(self, read: Callable[[], SyntaxNode], end: str) -> tuple[SyntaxNode, ...]:
        nodes = []
        while not self._accept(end):
            nodes.append(read())
            if not self._accept(","):
                self._expect(end)
                break
        return tuple(nodes)

    def _field_name(self) -> str:
        if self._next.kind not in ("word", "quoted"):
            raise self._unexpected("a field name")
        return self._advance().text

    def _advance(self) -> Token:
        token, self._next = self._next, next(self._tokens)
        return token

    def _accept(self, mark: str) -> bool:
        """Consume the next token if it is this punctuation mark, and return whether it was."""
        is_next = self._next.text == mark and self._next.kind == "mark"
        if is_next:
            self._advance()
        return is_next

    def _expect(self, mark: str) -> None:
        if not self._accept(mark):
            raise self._unexpected(f"'{mark}'")

    def _unexpected(self, expected: str) -> CompilationFailed:
        message = f"Syntax error: mismatched input '{self._next.text[:40]}' expecting {expected}"
        return CompilationFailed(message, self._next.position)


def _literal(value: Any, position: int) -> SyntaxNode:
    if type(value) is int and not INT_MIN <= value <= INT_MAX:
        raise CompilationFailed("invalid int literal", position)
    return SyntaxNode("literal", position, value)
