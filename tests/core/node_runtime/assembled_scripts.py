"""Collect the shell scripts that pvefleet assembles in Python and sends to the nodes."""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from pathlib import Path
from typing import Any

from pvefleet.engine import runs
from pvefleet.engine.lanes import steps_and_undo_steps
from pvefleet.engine.steps import actions_in
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.section import all_sections
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.gates.scenarios import SCENARIOS
from tests.outputs.inventory import PRODUCT

_LOOKS_LIKE_SHELL = re.compile(r'\$\(|"\$|\$\{|\$\?| \|\| | && |/dev/null|; then\b|; do(?! not)\b|>&2')
_NOT_FOR_NODES = ("cli/completion_scripts.py", "cli/guesses/", "cli/help/", "cli/views/", "core/findings/")
"""These packages only print commands, or complete them in the operator's own shell."""


def scripts_in(argv: Sequence[str]) -> Iterator[str]:
    """Yield the script of each ``sh -c`` in *argv*, which may wrap another command line."""
    for shell, option, script in zip(argv, argv[1:], argv[2:], strict=False):
        if shell in ("sh", "/bin/sh") and option == "-c":
            yield script


def source_scripts() -> Iterator[str]:
    """Yield the shell text of every source of facts."""
    for section in all_sections().values():
        yield from (source.shell for source in section.sources)


def step_scripts(directory: Path) -> Iterator[str]:
    """Yield the scripts of every step, undo step and remedy of every scenario."""
    for number, scenario in enumerate(SCENARIOS.values()):
        plan = scenario.plan(scenario.make_stage(directory / str(number)))
        for step in actions_in(steps_and_undo_steps(plan.lanes)):
            for command in (*step.act, *step.watch, *(step.remedy.act if step.remedy else ())):
                yield from scripts_in(command.argv)
                if command.queued:
                    yield from (*scripts_in(command.queued.on_failure), command.queued.unless)


def engine_scripts(directory: Path) -> Iterator[str]:
    """Yield the scripts that read facts, and those that the engine sends for runs with each kind of command."""
    yield script_for_sections(*STATUS_SECTIONS).script
    for name in ("cluster.restart-corosync", "snapshot.create"):
        scenario = SCENARIOS[name]
        stage = scenario.make_stage(directory / name)
        plan, context, sent = scenario.plan(stage), stage.process("operator").run_context(), []
        nodes = {node.name: _Recorder(node, sent) for node in context.nodes.values()}
        runs.start(plan, replace(context, nodes=nodes), "20261121-032104-0001", confirmed=plan.report.confirmation)
        yield from sent


@dataclass
class _Recorder:
    """A node that appends each script that it receives to *sent*."""

    node: Any
    sent: list[str]

    def __getattr__(self, name: str) -> Any:
        return getattr(self.node, name)

    def run(self, argv: Sequence[str], **options: Any) -> Any:
        self.sent += [options["stdin"].decode()] if tuple(argv[:2]) == ("/bin/sh", "-s") else scripts_in(argv)
        return self.node.run(argv, **options)


def other_scripts(assembled: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the place and text of all other shell code in the product, which may be only a part of a script.

    A constant has its actual value. In any other string, a word takes the place of each computed part.
    """
    known = "\n".join(assembled)
    for path in sorted(PRODUCT.rglob("*.py")):
        name = str(path.relative_to(PRODUCT))
        for statement in () if name.startswith(_NOT_FOR_NODES) else ast.parse(path.read_text()).body:
            literals = [literal for literal in _literals(statement) if not _is_known(literal, known)]
            constant = _value_of(path, statement) if literals else None
            if constant:
                yield f"{name}:{statement.lineno}", constant
            else:
                yield from ((f"{name}:{literal.lineno}", _text_of(literal)) for literal in literals)


def _is_known(literal: ast.expr, known: str) -> bool:
    """Return whether *known* has each line of *literal* that looks like shell code."""
    pieces = (
        part.value for part in ast.walk(literal) if isinstance(part, ast.Constant) and isinstance(part.value, str)
    )
    # A template for str.format has fields, and doubles its braces.
    lines = (line.strip() for piece in pieces for line in re.split(r"\n|\{\w+\}", piece))
    return all(
        line in known or line.replace("{{", "{").replace("}}", "}") in known
        for line in lines
        if _LOOKS_LIKE_SHELL.search(line)
    )


def _value_of(path: Path, statement: ast.stmt) -> str | None:
    """Return the value that *statement* assigns to a constant of its module, if that value is a string."""
    if not (isinstance(statement, ast.Assign) and isinstance(statement.targets[0], ast.Name)):
        return None
    module = import_module(".".join(path.relative_to(PRODUCT.parent).with_suffix("").parts))
    value = getattr(module, statement.targets[0].id)
    return value if isinstance(value, str) else None


def _text_of(literal: ast.expr) -> str:
    parts = literal.values if isinstance(literal, ast.JoinedStr) else [literal]
    text = "".join(part.value if isinstance(part, ast.Constant) else "computed" for part in parts)
    # A computed part at the start of a line is a complete fragment.
    return re.sub(r"(?m)^computed(?=\S)", "computed\n", text)


def _literals(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the strings below *node*, without docstrings, regular expressions and the commands of advice."""
    if isinstance(node, ast.JoinedStr | ast.Constant):
        yield node
        return
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    is_text = isinstance(node, ast.Call) and re.fullmatch(r"native_step|re\.\w+", ast.unparse(node.func))
    if not (is_docstring or is_text):
        for child in ast.iter_child_nodes(node):
            yield from _literals(child)
