"""Type-check the CEL rules of a definition against its schema.

As in Kubernetes, only new rules are checked, so a stored definition can always be updated.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cel.engine import type_problem
from orchestr8.api.cel.schema_types import rule_variables, schema_type
from orchestr8.api.custom.definition import CustomResourceDefinition, JSONSchemaProps, schemas_of
from orchestr8.api.validation.field_errors import FieldErrors


def check_rule_types(errors: FieldErrors, new: CustomResourceDefinition, old: CustomResourceDefinition | None) -> None:
    stored = {
        (rule.rule, rule.message_expression)
        for _, schema, _ in (_with_rules(old) if old is not None else ())
        for rule in schema.validations
    }
    for path, schema, is_root in _with_rules(new):
        self_type = None
        for index, rule in enumerate(schema.validations):
            if (rule.rule, rule.message_expression) in stored:
                continue
            self_type = self_type or schema_type(schema, is_root=is_root)
            variables = rule_variables(self_type, rule)
            texts = (("rule", rule.rule, "bool"), ("messageExpression", rule.message_expression, "string"))
            for field, text, result in texts:
                if text and (problem := type_problem(text, variables, result)):
                    errors.invalid(f"{path}.x-kubernetes-validations[{index}].{field}", text, problem)


def _with_rules(definition: CustomResourceDefinition) -> Iterator[tuple[str, JSONSchemaProps, bool]]:
    return ((path, schema, is_root) for path, schema, is_root in schemas_of(definition) if schema.validations)
