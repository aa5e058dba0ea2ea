"""Messages name the program as it was started, and name nothing that only a checkout has."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from fabfile import ns

ROOT = Path(__file__).parents[2]
_WORDS = "|".join([*ns.tasks, "TASK", "COMMAND", "demo", "help", "status"])
_OPTION = r"-(?!- |-list-format=)"
"""Neither ``logger -t pvefleet -- TEXT`` nor the fish completion script tells an operator what to type."""
_TASK = rf"\s+(?:{_OPTION}|\{{|(?:{'|'.join([*ns.collections, 'lab'])})\.[a-z]|(?:{_WORDS})\b)"
CHECKOUT_ONLY = re.compile(rf"(?<![\w./-])(?:fab|inv){_TASK}|\bdocs/[\w-]+\.md")
FIXED_NAME = re.compile(rf"(?<![\w./-])pvefleet{_TASK}")

SUBSTITUTING_CALLS = frozenset({"_", "fleet", "with_program_name", "pvefleet_step"})
MAY_SAY_PVEFLEET = {
    "pvefleet/cli/completion_scripts.py": "completion_for substitutes the name",
    "pvefleet/features/recovery/backup/backup_on_node.py": "the RESTORE file is read on a node, by this name",
    "pvefleet/features/runbooks/run_command.py": "a hint names the agent on a node",
}


def texts(node: ast.AST, *, substituted: bool = False) -> Iterator[tuple[int, str, bool]]:
    """Yield the line and text of each string that an operator may see, and whether the name is substituted in it."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        if substituted:  # The docstring of a task is its help.
            yield node.lineno, str(node.value.value), True
    elif isinstance(node, ast.JoinedStr):
        parts = (str(part.value) if isinstance(part, ast.Constant) else "{}" for part in node.values)
        yield node.lineno, "".join(parts), substituted
        for part in node.values:
            if isinstance(part, ast.FormattedValue):
                yield from texts(part, substituted=substituted)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value, substituted
    elif is_printed_directly(node):
        for child in ast.iter_child_nodes(node):
            yield from ((line, text, substituted) for line, text, _ in texts(child))
    else:
        for child in ast.iter_child_nodes(node):
            is_help = isinstance(node, ast.FunctionDef) and isinstance(child, ast.Expr) and is_task(node)
            yield from texts(child, substituted=substituted or is_help or called_name(node) in SUBSTITUTING_CALLS)


def is_printed_directly(node: ast.AST) -> bool:
    """Only ``Kind`` substitutes the name in a step. A hint and the advice of a run do not pass through it."""
    if isinstance(node, ast.FunctionDef):
        return any(argument.arg == "outcome" for argument in node.args.args)
    name = ast.unparse(node.targets[0]) if isinstance(node, ast.Assign) else getattr(node, "arg", "")
    return name in ("hint", "repair")


def called_name(node: ast.AST) -> str:
    return ast.unparse(node.func) if isinstance(node, ast.Call) else ""


def is_task(function: ast.FunctionDef) -> bool:
    return any(called_name(decorator) == "fleet" for decorator in function.decorator_list)


def violations(source: str, *, substituted: bool = False) -> list[tuple[int, str]]:
    return [
        (line, found[0])
        for line, text, replaced in texts(ast.parse(source))
        if (found := CHECKOUT_ONLY.search(text) or (not (replaced or substituted) and FIXED_NAME.search(text)))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("package", ["fabfile", "parsers", "pvefleet"])
def test_messages_use_the_run_time_name_and_no_file_of_the_checkout(package: str) -> None:
    names = [path.relative_to(ROOT).as_posix() for path in sorted((ROOT / package).rglob("*.py"))]

    assert [
        f"{name}:{line}: {text}"
        for name in names
        for line, text in violations((ROOT / name).read_text(), substituted=name in MAY_SAY_PVEFLEET)
    ] == []


def test_templates_name_no_task_runner_and_no_file_of_the_checkout() -> None:
    templates = [path for suffix in ("html", "j2", "po") for path in (ROOT / "pvefleet").rglob(f"*.{suffix}")]

    assert templates
    assert [(path.name, found) for path in templates for found in CHECKOUT_ONLY.findall(path.read_text())] == []


@pytest.mark.parametrize(
    "source",
    [
        'hint = "fab cluster.status"',
        'hint = f"then: fab {task}"',
        'hint = "inv lab.up"',
        'hint = "see docs/evidence.md"',
        'hint = "pvefleet run.list"',
        'hint = pvefleet_step("List the runs", "pvefleet run.list")',
        'def advice(self, outcome):\n    yield pvefleet_step("List the runs", "pvefleet run.list")',
        'hint = f"pvefleet -H {node} cluster.exec"',
        '@fleet()\ndef status(c):\n    """On a node: inv cluster.status."""',
        '@fleet()\ndef status(c):\n    raise UsageError("use pvefleet run.list")',
    ],
)
def test_program_name_check_finds_a_hard_coded_name_or_checkout_path(source: str) -> None:
    assert violations(source)


@pytest.mark.parametrize(
    "source",
    [
        'hint = f"{PROGRAM} run.list"',
        'fix = pvefleet_step("List the runs", "pvefleet run.list")',
        'text = _("List the runs with pvefleet run.list")',
        '@fleet(help={"run": "See pvefleet run.list."})\ndef show(c, run):\n    """See pvefleet run.list."""',
        'def helper():\n    """Implements ``fab run.list``."""',
        'message = "pvefleet requires Python 3.11"',
    ],
)
def test_program_name_check_allows_a_name_that_is_substituted_at_run_time(source: str) -> None:
    assert violations(source) == []
