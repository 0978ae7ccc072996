"""Tests of roles and bindings: validation, defaults, table columns and rule matching."""

from __future__ import annotations

import time
from itertools import product
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.access.rbac import GROUP, PolicyRule
from orchestr8.api.access.rules import Attributes, RuleIndex, allows, find_uncovered
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from orchestr8.errors import Forbidden
from tests.support.api.columns import cells
from tests.support.api.valid_objects import changed, good

REFUSED: list[tuple[str, str, Any, str, str]] = [
    ("Role", "metadata.name", "a/b", "metadata.name", "or contain '/'"),
    ("Role", "rules[0].verbs", [], "rules[0].verbs", "at least one value"),
    ("Role", "rules[0].apiGroups", [], "rules[0].apiGroups", 'the core group is ""'),
    ("Role", "rules[0].resources", [], "rules[0].resources", "at least one"),
    (
        "Role",
        "rules[0]",
        {"nonResourceURLs": ["/a"], "verbs": ["get"]},
        "rules[0].nonResourceURLs",
        "use a ClusterRole",
    ),
    ("ClusterRole", "rules[0].nonResourceURLs", ["/a"], "rules[0].nonResourceURLs", "cannot apply to both"),
    ("ClusterRole", "aggregationRule", {}, "aggregationRule.clusterRoleSelectors", "Required value"),
    (
        "ClusterRole",
        "aggregationRule.clusterRoleSelectors[0].matchLabels",
        {"a b": "c"},
        "aggregationRule.clusterRoleSelectors[0].matchLabels",
        "the name part must be",
    ),
    ("RoleBinding", "roleRef.kind", "Secret", "roleRef.kind", 'supported values: "ClusterRole", "Role"'),
    ("RoleBinding", "roleRef.name", "", "roleRef.name", "Required value"),
    ("RoleBinding", "roleRef.name", "..", "roleRef.name", "must not be '.'"),
    ("RoleBinding", "roleRef.apiGroup", "v1", "roleRef.apiGroup", "Unsupported value"),
    ("RoleBinding", "subjects[0].kind", "Robot", "subjects[0].kind", "Unsupported value"),
    ("RoleBinding", "subjects[0].name", "", "subjects[0].name", "Required value"),
    ("RoleBinding", "subjects[0].apiGroup", "v1", "subjects[0].apiGroup", "Unsupported value"),
    ("RoleBinding", "subjects[2].name", "A B", "subjects[2].name", "RFC 1123 subdomain"),
    ("RoleBinding", "subjects[2].apiGroup", "v1", "subjects[2].apiGroup", "Unsupported value"),
    ("ClusterRoleBinding", "roleRef.kind", "Role", "roleRef.kind", 'supported values: "ClusterRole"'),
    ("ClusterRoleBinding", "subjects", [{"kind": "ServiceAccount", "name": "a"}], "subjects[0].namespace", "Required"),
]


@pytest.mark.parametrize(("kind", "path", "value", "field", "message"), REFUSED)
def test_validation_error_names_the_field(kind: str, path: str, value: Any, field: str, message: str) -> None:
    (cause,) = validate_create(changed(kind, path, value))
    assert cause.field == field and message in cause.message


@pytest.mark.parametrize("kind", ["RoleBinding", "ClusterRoleBinding"])
def test_role_ref_is_immutable(kind: str) -> None:
    (cause,) = validate_update(good(kind), changed(kind, "roleRef.name", "other"))
    assert cause.field == "roleRef" and "create it again" in cause.message


def test_api_groups_of_role_ref_and_subjects_are_defaulted() -> None:
    binding = apply_defaults(good("RoleBinding"))
    assert binding.role_ref.api_group == GROUP
    assert [subject.api_group for subject in binding.subjects] == [GROUP, GROUP, None, None]


def test_tables_show_role_creation_time_and_binding_subjects() -> None:
    assert cells("ClusterRole") == ["x", "2024-05-01T11:55:00Z"]
    binding = codec.to_builtins(good("RoleBinding"))
    shown = cells("RoleBinding", roleRef=binding["roleRef"], subjects=binding["subjects"])
    assert shown == ["x", "Role/web", "5m", "CN=vera, OU=people", "dev", "x/web, /local"]


# -- rule matching ---------------------------------------------------------------------------------


def rule(
    verbs: str = "get", resources: str = "pods", groups: str = "core", names: str = "", urls: str = ""
) -> PolicyRule:
    """Build a rule from space-separated values. The group ``core`` stands for ""."""
    return PolicyRule(
        verbs=tuple(verbs.split()),
        api_groups=() if urls else tuple(group.replace("core", "") for group in groups.split()),
        resources=() if urls else tuple(resources.split()),
        resource_names=tuple(names.split()),
        non_resource_urls=tuple(urls.split()),
    )


@pytest.mark.parametrize(
    ("held", "asked", "allowed"),
    [
        (rule(), Attributes("get", resource="pods", name="a"), True),
        (rule(), Attributes("list", resource="pods"), False),
        (rule(), Attributes("get", "apps", "pods"), False),
        (rule(), Attributes("get", resource="pods", subresource="log"), False),
        (rule("*", "*", "*"), Attributes("escalate", "any.io", "things", "log", name="a"), True),
        (rule("*", "*", "*"), Attributes("get", path="/metrics"), False),
        (rule(resources="*/scale", groups="*"), Attributes("get", "apps", "deployments", "scale"), True),
        (rule(resources="*/scale", groups="*"), Attributes("get", "apps", "deployments"), False),
        (rule(resources="deployments/*", groups="*"), Attributes("get", "apps", "deployments", "scale"), False),
        (rule(names="a b"), Attributes("get", resource="pods", name="b"), True),
        (rule(names="a b"), Attributes("get", resource="pods", name="c"), False),
        (rule("create list", names="a"), Attributes("create", resource="pods"), False),
        (rule(urls="/metrics"), Attributes("get", path="/metrics"), True),
        (rule(urls="/metrics"), Attributes("get", path="/metrics/more"), False),
        (rule(urls="/api/*"), Attributes("get", path="/api/v1"), True),
        (rule(urls="/api/*"), Attributes("get", path="/api"), False),
        (rule(urls="*"), Attributes("get", path="/"), True),
        (rule(urls="*"), Attributes("get", resource="pods"), False),
        # a wildcard request needs a wildcard rule
        (rule("get list", "pods"), Attributes("*", resource="pods"), False),
        (rule("*", "*", "core"), Attributes("get", "*", "*"), False),
    ],
)
def test_a_rule_allows_what_it_names(held: PolicyRule, asked: Attributes, allowed: bool) -> None:
    assert allows(held, asked) is allowed


def single(rules: list[PolicyRule]) -> list[PolicyRule]:
    """Expand the rules into one rule per verb, group, resource and name."""
    return [
        PolicyRule(verbs=(verb,), api_groups=(group,), resources=(resource,), resource_names=(name,) if name else ())
        for rule in rules
        for verb, group, resource, name in product(
            rule.verbs, rule.api_groups, rule.resources, rule.resource_names or ("",)
        )
    ]


def covers(held: PolicyRule, wanted: PolicyRule) -> bool:
    """Return whether ``held`` covers ``wanted``, which names a single permission.

    This is an independent reference implementation.
    """

    def has(there: tuple[str, ...], one: str) -> bool:
        return "*" in there or one in there

    (resource,), names = wanted.resources, wanted.resource_names
    return (
        has(held.verbs, wanted.verbs[0])
        and has(held.api_groups, wanted.api_groups[0])
        and (has(held.resources, resource) or ("/" in resource and f"*/{resource.split('/')[1]}" in held.resources))
        and (not held.resource_names or (names != () and names[0] in held.resource_names))
    )


def some(*values: str, least: int = 1) -> st.SearchStrategy[tuple[str, ...]]:
    return st.lists(st.sampled_from(values), min_size=least, max_size=3, unique=True).map(tuple)


RULES = st.lists(
    st.builds(
        PolicyRule,
        verbs=some("get", "list", "delete", "*"),
        api_groups=some("", "apps", "*"),
        resources=some("pods", "pods/log", "jobs/log", "*/log", "*"),
        resource_names=some("a", "b", least=0),
    ),
    max_size=4,
)


@settings(deadline=None)
@given(RULES, RULES)
def test_find_uncovered_agrees_with_brute_force(wanted: list[PolicyRule], held: list[PolicyRule]) -> None:
    beyond = [one for one in single(wanted) if not any(covers(each, one) for each in held)]
    assert bool(find_uncovered(wanted, held)) is bool(beyond)


ASKED = st.one_of(
    st.builds(
        Attributes,
        verb=st.sampled_from(["get", "list", "*"]),
        group=st.sampled_from(["", "apps", "*"]),
        resource=st.sampled_from(["pods", "jobs", "*"]),
        subresource=st.sampled_from(["", "log"]),
        name=st.sampled_from(["", "a", "*"]),
    ),
    st.builds(Attributes, verb=st.just("get"), path=st.sampled_from(["/api", "/api/v1", "/", "/*", "/apis"])),
)
PATHS = st.lists(st.builds(PolicyRule, verbs=some("get", "*"), non_resource_urls=some("/api", "/api/*", "*", "/ap*")))


@settings(deadline=None)
@given(RULES, PATHS, ASKED)
def test_rule_index_agrees_with_checking_each_rule(
    of_resources: list[PolicyRule], of_paths: list[PolicyRule], asked: Attributes
) -> None:
    rules = [*of_resources, *of_paths]
    assert RuleIndex(rules).allow(asked) is any(allows(rule, asked) for rule in rules)


def test_find_uncovered_describes_the_missing_permission() -> None:
    assert (
        find_uncovered([rule("get delete", "jobs", "batch", "a")], [rule("get", "*", "*")]) == "delete jobs.batch 'a'"
    )
    assert find_uncovered([rule(urls="/api/* /metrics")], [rule(urls="/api/*")]) == "get /metrics"
    assert find_uncovered([rule(urls="/api/*")], [rule(urls="/api/v1/*")]) == "get /api/*"


def test_star_in_resource_names_is_not_a_wildcard() -> None:
    assert find_uncovered([rule("get", "pods", "core", "a")], [rule("get", "pods", "core", "*")]) == "get pods 'a'"


def test_rule_comparison_scales_linearly() -> None:
    def cost(count: int) -> float:
        rules = [rule("get", "pods", "core", f"a{number}") for number in range(count)]
        seconds = []
        for _ in range(3):  # take the best of three, because other load on the machine only adds time
            started = time.process_time()
            assert find_uncovered(rules, rules) == ""
            seconds.append(time.process_time() - started)
        return min(seconds)

    assert cost(2_000) < 35 * cost(200)


def test_rules_that_would_take_too_long_to_compare_are_refused() -> None:
    many = " ".join(map(str, range(1000)))
    long = rule(many, many, many, many)
    assert find_uncovered([long], [rule("*", "*", "*")]) == "", "nothing tells the cases apart"
    single_rights = [rule(str(number), str(number), str(number), str(number)) for number in range(50)]
    with pytest.raises(Forbidden, match="several smaller roles"):
        find_uncovered([long], [rule("*", "*", "*", "none"), *single_rights])
    assert limits.ROLE_CASES < 50**4
