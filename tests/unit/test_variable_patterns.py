"""Tests of the check that rejects regular expressions and globs that are built from variable text."""

import pytest

from tests.tools.variable_patterns import problems, variable_patterns

IMPORTS = "import fnmatch, glob, msgspec, re, re as regex; from re import search; from orchestr8 import limits\n"


def findings(statement):
    return variable_patterns(f"{IMPORTS}def handle(text, path):\n    {statement}\n")


@pytest.mark.parametrize(
    "statement",
    [
        "re.compile(text)",
        "re.sub(pattern=text, repl='', string='a')",
        "re.match(*text)",
        "regex.split(f'[{text}]', 'a')",
        "search('a' + text, 'a')",
        "re.compile('%s' % text)",
        "re.compile(text.PATTERN)",
        "re.compile('.*'.join(map(re.escape, text.split('*'))))",
        "re.compile(re.escape(text).replace('a', '.*'))",
        "list(map(re.compile, text))",
        "PATTERN = text; re.compile(PATTERN)",
        "pattern = 'a'; pattern += text; re.compile(pattern)",
        "pattern = 'a'; pattern = pattern + text; re.compile(pattern)",
        "[re.compile(each) for each in text]",
        "fnmatch.fnmatchcase('a', text)",
        "glob.glob(text)",
        "path.glob(f'{text}*')",
        "path.match(text)",
        "msgspec.Meta(pattern=text)",
    ],
)
def test_variable_pattern_is_found(statement):
    assert findings(statement) == [(3, "handle")]


@pytest.mark.parametrize(
    "statement",
    [
        "re.sub('a+', text, text)",
        "re.compile(f'{_NAME}{{{limits.CHARS}}}' + re.escape(text))",
        "mark = re.escape(text); re.compile(f'{mark}+')",
        "[re.search(each.pattern, text) for _, each in _TABLE]",
        "_NAME.match(text)",
        "fnmatch.fnmatch(text, '*.log')",
        "path.glob(f'{glob.escape(text)}*')",
        "msgspec.Meta(max_length=text)",
    ],
)
def test_constant_pattern_is_accepted(statement):
    assert findings(statement) == []


def test_review_covers_only_its_function_and_must_still_apply(tmp_path):
    (package := tmp_path / "package").mkdir()
    source = "import re\nclass A:\n  def old(self, a): re.compile(a)\n  def new(self, a): re.compile(a)\n"
    (package / "a.py").write_text(source)
    (package / "page.js").write_text("new RegExp(filter)")
    assert list(problems(package, {"a.py:old": "safe", "a.py:gone": "safe"})) == [
        "package/a.py:4: new builds a pattern from variable text",
        "package/page.js: RegExp builds a pattern from variable text",
        "a.py:gone has no variable pattern: remove it from REVIEWED",
    ]
