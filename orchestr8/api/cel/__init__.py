"""Evaluate the Common Expression Language (CEL), as rules of custom kinds and admission policies use it. Pure.

| file | answers |
|---|---|
| engine.py | how others compile and evaluate an expression |
| tokens.py, parser.py | how a text becomes a tree |
| compiler.py | how a tree is checked and becomes a function |
| declared.py, schema_types.py | what is known of a variable when an expression is written |
| macros.py | what binds variables: all, exists, map, transformList ... |
| values.py, access.py | which values there are and when they are equal; their fields and items |
| cost.py | when an evaluation has taken too long |
| library/ | which operators and functions there are |
| names.py, schema_values.py | under which names and as which types an expression finds the fields of an object |

Within the package, an expression that has no value raises ValueError; engine.py turns that into EvaluationFailed.
"""
