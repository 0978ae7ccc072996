"""Type-check an expression's syntax tree and compile it to a function of its variables.

Names and functions must exist, and each call must match an overload. Variables, fields and items without a declared
type have the type dyn and are checked at evaluation time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import Any, NamedTuple

from orchestr8.api.cel import access, cost, library, macros
from orchestr8.api.cel.macros import MACROS, Macro, Run, Variables
from orchestr8.api.cel.names import unescaped
from orchestr8.api.cel.parser import SyntaxNode, dotted_name
from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.tokens import CompilationFailed
from orchestr8.api.cel.values import DYN, NO_OVERLOAD, NONE, TYPE_NAMES, Optional, Type, checked_bool, type_of

_NODES_PER_UNIT = 4  # for the cost of a loop iteration, since literals and fields are otherwise free
_OBJECT_TYPES = ("Object", "JSONPatch")


class Code(NamedTuple):
    """A compiled subexpression and its result type."""

    run: Run
    type: str
    declared: Declared = ANYTHING


Scope = Mapping[str, Code]  # the code that reads each variable


def compile_tree(tree: SyntaxNode, variables: Mapping[str, Declared], makes_objects: bool) -> Code:
    """Compile a whole expression. Raises CompilationFailed.

    With ``makes_objects``, object literals such as ``Object.spec{replicas: 3}`` and ``JSONPatch{op: "add"}`` are
    allowed and evaluate to maps.
    """
    scope = {name: _code(_variable_reader(name), declared) for name, declared in variables.items()}
    return _Compiler(makes_objects).compile(tree, scope)


class _Compiler:
    def __init__(self, makes_objects: bool) -> None:
        self._makes_objects = makes_objects
        self._nodes = 0
        self._slots = 0

    def compile(self, node: SyntaxNode, scope: Scope) -> Code:
        self._nodes += 1
        match node.kind:
            case "literal":
                return _constant(node.value)
            case "name" | "field" | "optional_field":
                return self._name(node, scope)
            case "call":
                if node.value == "has" and len(node.children) == 1:
                    return self._has(node.children[0], scope)
                return self._call(node, node.value, node.children, scope, is_method=False)
            case "method":
                return self._method(node, scope)
            case "logic":
                tests, decisive = [self._condition(each, scope) for each in node.children], node.value == "||"
                return Code(lambda variables: macros.decide(decisive, tests, variables), "bool")
            case "choice":
                return self._choice(node, scope)
            case "list":
                return self._list(node, scope)
            case _:
                return self._map(node, scope)

    def _name(self, node: SyntaxNode, scope: Scope) -> Code:
        name = dotted_name(node)
        if name in scope:
            return scope[name]
        if name in TYPE_NAMES:
            return _constant(Type(name))
        if node.kind == "name":
            raise _undeclared(node, name)
        container, field = self._container(node, scope), node.value
        read, run = access.item if node.kind == "field" else access.optional_item, container.run
        is_optional = node.kind == "optional_field" or container.type == Optional.TYPE
        known = container.declared
        declared = known.fields[field] if known.fields is not None else known.items or ANYTHING
        return _code(
            lambda variables: read(run(variables), field), Declared(Optional.TYPE) if is_optional else declared
        )

    def _container(self, field: SyntaxNode, scope: Scope) -> Code:
        container = self.compile(field.children[0], scope)
        if container.type not in (DYN, "map", Optional.TYPE):
            raise CompilationFailed(f"type '{container.type}' does not support field selection", field.position)
        if container.declared.fields is not None and field.value not in container.declared.fields:
            raise CompilationFailed(f"undefined field '{field.value}'", field.position)
        return container

    def _has(self, field: SyntaxNode, scope: Scope) -> Code:
        if field.kind != "field":
            raise CompilationFailed("invalid argument to has() macro", field.position)
        run, name = self._container(field, scope).run, field.value
        return Code(lambda variables: access.optional_item(run(variables), name).has_value, "bool")

    def _condition(self, node: SyntaxNode, scope: Scope) -> Run:
        return self._typed(node, scope, "bool")

    def _typed(self, node: SyntaxNode, scope: Scope, *expected: str) -> Run:
        return _expect_type(self.compile(node, scope), node, *expected).run

    def _choice(self, node: SyntaxNode, scope: Scope) -> Code:
        test = self._condition(node.children[0], scope)
        (then, one, _), (otherwise, other, _) = (self.compile(each, scope) for each in node.children[1:])
        if one != other and not {one, other} & {DYN, "null_type"}:
            raise _no_overload(node, "_?_:_", ("bool", one, other))
        return Code(
            lambda variables: then(variables) if checked_bool(test(variables)) else otherwise(variables),
            one if one == other else DYN,
        )

    # -- lists, maps and objects --------------------------------------------------------------------------------

    def _entry(self, entry: SyntaxNode, scope: Scope) -> Callable[[Variables], Optional]:
        """Compile an entry's value so that it evaluates to an Optional."""
        if entry.value:
            optional = self._typed(entry.children[-1], scope, Optional.TYPE)
            return lambda variables: _checked_optional(optional(variables))
        run = self.compile(entry.children[-1], scope).run
        return lambda variables: Optional(run(variables))

    def _list(self, node: SyntaxNode, scope: Scope) -> Code:
        entries = [self._entry(each, scope) for each in node.children]
        return Code(lambda variables: [item.value for run in entries if (item := run(variables)).has_value], "list")

    def _map(self, node: SyntaxNode, scope: Scope) -> Code:
        if node.kind == "map":
            keys = [self.compile(entry.children[0], scope).run for entry in node.children]
        elif self._makes_objects and node.value.partition(".")[0] in _OBJECT_TYPES:
            keys = [_constant(unescaped(entry.children[0].value)).run for entry in node.children]
        else:
            raise _undeclared(node, node.value)
        entries = list(zip(keys, [self._entry(each, scope) for each in node.children], strict=True))
        return Code(
            lambda variables: {
                access.checked_key(key(variables)): item.value
                for key, run in entries
                if (item := run(variables)).has_value
            },
            "map",
        )

    # -- calls --------------------------------------------------------------------------------------------------

    def _method(self, node: SyntaxNode, scope: Scope) -> Code:
        receiver, *arguments = node.children
        qualified = f"{dotted_name(receiver)}.{node.value}"
        if qualified == "cel.bind" and len(arguments) == 3:
            return self._bind(arguments, scope)
        if qualified in ("math.greatest", "math.least") and len(arguments) > 1:
            entries = tuple(SyntaxNode("entry", each.position, False, (each,)) for each in arguments)
            arguments = [SyntaxNode("list", node.position, None, entries)]
        if (qualified, False) in library.OVERLOADS:
            return self._call(node, qualified, arguments, scope, is_method=False)
        match node.value, len(arguments):
            case (("or" | "orValue"), 1):
                return self._alternative(node, scope)
            case (("optMap" | "optFlatMap"), 2):
                return self._optional_map(node, scope)
            case form if form in MACROS:
                return self._loop(MACROS[form], node, scope)
        return self._call(node, node.value, node.children, scope, is_method=True)

    def _call(
        self, node: SyntaxNode, name: str, arguments: Sequence[SyntaxNode], scope: Scope, *, is_method: bool
    ) -> Code:
        codes = [self.compile(each, scope) for each in arguments]
        if (name, is_method) not in library.OVERLOADS:
            raise _undeclared(node, name)
        types = tuple(code.type for code in codes)
        results = {each.result for each in library.declared(name, is_method, types)}
        if not results or (name in ("_==_", "_!=_") and len(set(types) - {DYN, "null_type"}) > 1):
            raise _no_overload(node, name, types)
        run = _compile_call(name, is_method, [code.run for code in codes])
        if name == "_[_]" and codes[0].declared.items is not None:
            return _code(run, codes[0].declared.items)
        return Code(run, results.pop() if len(results) == 1 else DYN)

    # -- macros that bind variables or evaluate arguments lazily ------------------------------------------------

    def _declare(self, names: Sequence[SyntaxNode], scope: Scope) -> tuple[tuple[int, ...], dict[str, Code]]:
        """Allocate slots for new variables, and return them with the extended scope."""
        slots, inner = tuple(range(self._slots, self._slots + len(names))), dict(scope)
        self._slots += len(names)
        for name, slot in zip(names, slots, strict=True):
            if name.kind != "name":
                raise CompilationFailed("argument must be a simple name", name.position)
            inner[name.value] = Code(itemgetter(slot), DYN)
        if len({name.value for name in names}) < len(names):
            raise CompilationFailed(f"duplicate variable name: {names[0].value}", names[-1].position)
        return slots, inner

    def _loop(self, macro: Macro, node: SyntaxNode, scope: Scope) -> Code:
        container, _, declared = _expect_type(self.compile(node.children[0], scope), node.children[0], "list", "map")
        names = node.children[1 : 1 + macro.variable_count]
        slots, inner = self._declare(names, scope)
        if declared.items is not None and (declared.type == "list" or len(names) == 2):
            inner[names[-1].value] = _code(itemgetter(slots[-1]), declared.items)
        before = self._nodes
        condition = self._condition(node.children[-2], inner) if macro.filters else None
        last = self._condition(node.children[-1], inner) if macro.tests else self.compile(node.children[-1], inner).run
        units = 1 + (self._nodes - before) // _NODES_PER_UNIT

        def run(variables: Variables) -> Any:
            rounds = macros.rounds(container(variables), slots, variables, units)
            if condition is not None:
                rounds = (each for each in rounds if checked_bool(condition(variables)))
            return macro.fold(rounds, variables, last)

        return Code(run, macro.result_type)

    def _bind(self, arguments: Sequence[SyntaxNode], scope: Scope) -> Code:
        """Compile ``cel.bind``. The value is evaluated lazily, so an error in an unused value is ignored."""
        (slot,), inner = self._declare(arguments[:1], scope)
        value = self.compile(arguments[1], scope)

        def read(variables: Variables) -> Any:
            if slot not in variables:
                variables[slot] = value.run(variables)
            return variables[slot]

        body = self.compile(arguments[2], {**inner, arguments[0].value: value._replace(run=read)})

        def run(variables: Variables) -> Any:
            variables.pop(slot, None)
            return body.run(variables)

        return Code(run, body.type)

    def _alternative(self, node: SyntaxNode, scope: Scope) -> Code:
        first, second = self._typed(node.children[0], scope, Optional.TYPE), self.compile(node.children[1], scope).run
        unwraps = node.value == "orValue"

        def run(variables: Variables) -> Any:
            optional = _checked_optional(first(variables))
            if not optional.has_value:
                return second(variables)
            return optional.value if unwraps else optional

        return Code(run, DYN if unwraps else Optional.TYPE)

    def _optional_map(self, node: SyntaxNode, scope: Scope) -> Code:
        first = self._typed(node.children[0], scope, Optional.TYPE)
        (slot,), inner = self._declare(node.children[1:2], scope)
        transform = self.compile(node.children[2], inner).run
        wrap: Callable[[Any], Optional] = Optional if node.value == "optMap" else _checked_optional

        def run(variables: Variables) -> Optional:
            optional = _checked_optional(first(variables))
            if not optional.has_value:
                return NONE
            variables[slot] = optional.value
            return wrap(transform(variables))

        return Code(run, Optional.TYPE)


def _code(run: Run, declared: Declared) -> Code:
    return Code(run, declared.type, declared)


def _expect_type(code: Code, node: SyntaxNode, *types: str) -> Code:
    if code.type not in (DYN, *types) and not (code.type == "null_type" and any(map(library.is_nullable, types))):
        raise CompilationFailed(f"expected type '{' or '.join(types)}' but found '{code.type}'", node.position)
    return code


def _compile_call(name: str, is_method: bool, arguments: Sequence[Run]) -> Run:
    reads_arguments = name not in library.CONSTANT_COST

    def run(variables: Variables) -> Any:
        values = [argument(variables) for argument in arguments]
        overloads = library.matching_overloads(name, is_method, tuple(map(type_of, values)))
        if not overloads:
            raise ValueError(NO_OVERLOAD)
        cost.charge(1 + sum(map(cost.traversal_cost, values)) if reads_arguments else 1)
        return overloads[0].function(*values)

    return run


def _variable_reader(name: str) -> Run:
    def read(variables: Variables) -> Any:
        if name not in variables:
            raise ValueError(f"no such attribute(s): {name}")
        return variables[name]

    return read


def _constant(value: Any) -> Code:
    return Code(lambda variables: value, type_of(value))


def _checked_optional(value: Any) -> Optional:
    if not isinstance(value, Optional):
        raise ValueError(NO_OVERLOAD)
    return value


def _undeclared(node: SyntaxNode, name: str) -> CompilationFailed:
    return CompilationFailed(f"undeclared reference to '{name}' (in container '')", node.position)


def _no_overload(node: SyntaxNode, name: str, types: Sequence[str]) -> CompilationFailed:
    return CompilationFailed(
        f"found no matching overload for '{name}' applied to '({', '.join(types)})'", node.position
    )
