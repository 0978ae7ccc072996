"""Compile and evaluate CEL expressions.

Evaluation stops at Kubernetes' cost limit and regular expressions use RE2, so no expression or object can stall a
master. Compiled expressions are cached. The compiler and its library are imported on first use, so the CLI and clusters
without expressions do not pay for them. Source: Kubernetes, "Common Expression Language in Kubernetes".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from orchestr8 import limits
from orchestr8.api.cel import cost
from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.values import to_json
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.util.sized_cache import cached_by_size

_CACHE_SIZE, _CACHE_BYTES = 2_048, 96 * limits.MIB
_COMPILED_BYTES_PER_CHAR = 250
_EXPRESSION_CHARS = 32_768  # longer than any realistic expression
_MESSAGE_CHARS = 1_000  # a message may quote the object


class EvaluationFailed(Orchestr8Error):
    """Raised when an expression cannot be evaluated, for example because it reads a missing field."""

    code = "EvaluationFailed"


COST_LIMIT_EXCEEDED = "operation cancelled: actual cost limit exceeded"


def _no_time_limit() -> None:
    """Let an evaluation run until it reaches its cost limit."""


@dataclass(frozen=True, slots=True)
class Expression:
    """A compiled expression.

    ``type_name`` is BOOL, STRING, INT ..., or DYN if the type depends on the variables. ``used_variables`` are the
    declared variables that it refers to.
    """

    _run: Callable[[dict[Any, Any]], Any]
    type_name: str
    used_variables: frozenset[str]

    def evaluate(
        self,
        variables: Mapping[str, Any],
        check_cpu_time: Callable[[], None] = _no_time_limit,
        cost_limit: int = cost.LIMIT,
    ) -> Any:
        """Return the expression's value, as a type from values.py. Raises EvaluationFailed.

        ``check_cpu_time`` is called at the start and every few milliseconds, and may raise to abort the evaluation.
        """
        return _within_budget(lambda: self._run(dict(variables)), check_cpu_time, cost_limit)

    def evaluate_to_json(
        self, variables: Mapping[str, Any], check_cpu_time: Callable[[], None] = _no_time_limit
    ) -> Any:
        """Return the expression's value as a plain JSON deep copy. Raises EvaluationFailed."""
        return _within_budget(lambda: to_json(self._run(dict(variables))), check_cpu_time, cost.LIMIT)


@cached_by_size(_CACHE_SIZE, _CACHE_BYTES, lambda _, text, variables: _COMPILED_BYTES_PER_CHAR * len(text))
def compile_expression(text: str, variables: tuple[str, ...], *, makes_objects: bool = False) -> Expression:
    """Compile an expression that may use the given variables. Raises BadRequest if it is invalid."""
    return _compile(text, dict.fromkeys(variables, ANYTHING), makes_objects)


def type_problem(text: str, variables: Mapping[str, Declared], result: str = "", *, makes_objects: bool = False) -> str:
    """Type-check an expression against its variables and the ``result`` type. Return the error, or ""."""
    try:
        type_name = _compile(text, variables, makes_objects).type_name
    except BadRequest as error:
        return f"compilation failed: {error.message}"
    return f"must evaluate to a {result}" if result and type_name not in (result.upper(), "DYN") else ""


def estimated_cost(text: str, variables: Mapping[str, Declared]) -> int:
    """Return the worst-case cost of an expression, or 0 if it is invalid."""
    from orchestr8.api.cel.estimate import estimate
    from orchestr8.api.cel.parser import parse

    try:
        compile_expression(text, tuple(sorted(variables)))
        return estimate(parse(text), variables).cost
    except (BadRequest, RecursionError):
        return 0


def _compile(text: str, variables: Mapping[str, Declared], makes_objects: bool) -> Expression:
    from orchestr8.api.cel.compiler import compile_tree
    from orchestr8.api.cel.parser import parse, referenced_names
    from orchestr8.api.cel.tokens import CompilationFailed

    if len(text) > _EXPRESSION_CHARS:
        raise BadRequest(f"an expression may have at most {_EXPRESSION_CHARS} characters")
    try:
        tree = parse(text)
        code = compile_tree(tree, variables, makes_objects)
    except CompilationFailed as error:
        line, column = text.count("\n", 0, error.position) + 1, error.position - text.rfind("\n", 0, error.position)
        raise BadRequest(f"ERROR: <input>:{line}:{column}: {error}") from error
    except RecursionError:
        raise BadRequest("the expression is nested too deeply: split it into several") from None
    return Expression(code.run, code.type.upper(), frozenset(referenced_names(tree) & variables.keys()))


def compile_object(text: str, variables: tuple[str, ...]) -> Expression:
    """Compile an expression that may construct objects, as mutations do. Raises BadRequest.

    ``Object{spec: Object.spec{replicas: 3}}`` evaluates to a map, whose fields are checked when the mutation is
    applied.
    """
    return compile_expression(text, variables, makes_objects=True)


class PatternMatcher:
    """Matches the strings of one object against RE2 patterns.

    ``check_cpu_time`` may raise. It is only called once the searches together could have reached the limit of one.
    """

    def __init__(self, check_cpu_time: Callable[[], None] = _no_time_limit) -> None:
        self._check_cpu_time = check_cpu_time
        self._work = 0

    def __call__(self, pattern: str, text: str) -> bool:
        """Return whether the pattern matches anywhere in ``text``. An invalid pattern never matches.

        Raises ValueError if the text is too long for the pattern.
        """
        from orchestr8.api.cel.library.patterns import MAX_SEARCH_WORK, compile_pattern

        try:
            compiled, data = compile_pattern(pattern), text.encode()
        except ValueError:
            return False
        self._work += compiled.checked_work(data)
        if self._work > MAX_SEARCH_WORK:
            self._check_cpu_time()
        return compiled.program.search(data) is not None


def pattern_problem(pattern: str) -> str:
    """Return the syntax error in an RE2 pattern, or "" if it is valid."""
    from orchestr8.api.cel.library.patterns import compile_pattern

    try:
        compile_pattern(pattern)
    except ValueError as error:
        return str(error)
    return ""


def _within_budget(evaluate: Callable[[], Any], check_cpu_time: Callable[[], None], cost_limit: int) -> Any:
    cost.start(cost_limit, check_cpu_time)
    try:
        return evaluate()
    except (ValueError, OverflowError) as error:
        raise EvaluationFailed(str(error)[:_MESSAGE_CHARS]) from error
    except cost.CostLimitExceeded:
        raise EvaluationFailed(COST_LIMIT_EXCEEDED) from None
    except RecursionError:
        raise EvaluationFailed("the expression or its value is nested too deeply") from None
