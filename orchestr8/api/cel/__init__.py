"""An evaluator for the Common Expression Language (CEL), used by custom kinds and admission policies. Pure.

| file | contents |
|---|---|
| engine.py | the public interface for compiling and evaluating expressions |
| tokens.py, parser.py | lexer and parser |
| compiler.py | type-checks a syntax tree and compiles it to a function |
| static_types.py, schema_types.py | static types of variables |
| macros.py | macros that bind variables: all, exists, map, transformList ... |
| values.py, access.py | value types, equality, and field and index access |
| cost.py | the cost limit of an evaluation |
| library/ | operators and functions |
| names.py, schema_values.py | the names and types under which expressions see an object's fields |

Within the package, evaluation errors are raised as ValueError, which engine.py converts to EvaluationFailed.
"""
