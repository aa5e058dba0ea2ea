"""Find the expressions in the source that add checks to a gate, and trace which of them a plan evaluates."""

from __future__ import annotations

import ast
import inspect
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from traceback import walk_stack
from types import CodeType, FrameType
from typing import Any, get_args

import pvefleet
from pvefleet.engine.lanes import Lane
from pvefleet.engine.planning import Planned
from pvefleet.engine.step_guard import with_step_guard
from pvefleet.engine.steps import Step

PRODUCT = Path(pvefleet.__file__).parent
_NOT_GATES = frozenset({"done", "settled", "skip_if", "checks", "unless", "also", "give_up", "needed_for"})
"""Parameters that take checks for another purpose."""
_EXTENDS_GATE = "extends a gate"
_STEP_CONSTRUCTORS = frozenset(kind.__init__.__code__ for kind in get_args(Step))

Span = tuple[tuple[int, int], tuple[int, int]]
"""Line and column of the start and of the end."""


@dataclass
class Trace:
    """What the code under *root* executes inside a ``with`` block.

    Line coverage would miss ``(check,) if option else ()``, so this records single instructions.

    Attributes:
        spans: the source positions of the executed instructions, by file.
        step_lines: the lines that were on the call stack whenever a step was built or replaced, by step id.
    """

    root: str = f"{PRODUCT}/"
    spans: dict[str, set[Span]] = field(default_factory=lambda: defaultdict(set))
    step_lines: dict[str, set[tuple[str, int]]] = field(default_factory=lambda: defaultdict(set))

    def __enter__(self) -> Trace:
        self._previous = sys.gettrace()
        # Python 3.12 reports instructions only if a frame has asked for them before tracing starts.
        sys._getframe().f_trace_opcodes = True
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *_error: object) -> None:
        sys.settrace(self._previous)

    def has_evaluated(self, path: Path, expression: Any) -> bool:
        start, end = (expression.lineno, expression.col_offset), (expression.end_lineno, expression.end_col_offset)
        return any(start <= first and last <= end for first, last in self.spans[str(path)])

    def _on_call(self, frame: FrameType, _event: str, _argument: object) -> Any:
        if frame.f_code in _STEP_CONSTRUCTORS:
            stack = ((caller.f_code.co_filename, line) for caller, line in walk_stack(frame))
            self.step_lines[frame.f_locals["id"]].update(entry for entry in stack if entry[0].startswith(self.root))
        if not frame.f_code.co_filename.startswith(self.root):
            return None
        frame.f_trace = self._on_instruction
        frame.f_trace_opcodes = True
        return self._on_instruction

    def _on_instruction(self, frame: FrameType, event: str, _argument: object) -> Any:
        if event == "opcode":
            line, end_line, column, end_column = _positions(frame.f_code)[frame.f_lasti // 2]
            if column is not None:
                self.spans[frame.f_code.co_filename].add(((line, column), (end_line, end_column)))
        return self._on_instruction


@cache
def _positions(code: CodeType) -> list[Any]:
    return list(code.co_positions())


def trace_lanes(*plans: Planned) -> Trace:
    """Build the lanes of *plans* again, and return the trace."""
    for module in [module for name, module in sys.modules.items() if name.startswith("pvefleet.")]:
        for function in vars(module).values():
            # A function that caches a gate would not run again.
            if isinstance(function, type(_positions)) and "Check" in str(inspect.signature(function).return_annotation):
                function.cache_clear()
    with Trace() as trace:
        for plan in plans:
            guarded_lanes(plan, tuple(plan.procedure.lanes(plan.premise)))
    return trace


def guarded_lanes(plan: Planned, lanes: tuple[Lane, ...]) -> tuple[Lane, ...]:
    """Return *lanes* with the gates that the procedure adds when its run starts."""
    return with_step_guard(plan.procedure, lanes, plan.report.accepted, plan.facts)


def unevaluated_gates(trace: Trace) -> list[str]:
    """Return the expressions under the trace's root that add to a gate, but that the trace has not evaluated."""
    texts = {path: path.read_text() for path in sorted(Path(trace.root).rglob("*.py"))}
    # The engine adds the same checks to every run. identities.py tests them.
    texts = {path: text for path, text in texts.items() if path.parent != PRODUCT / "engine"}
    modules = {path: ast.parse(text) for path, text in texts.items() if re.search(r"gate|Check|[Ss]tep", text)}
    # Runbooks and wizards have unrelated types that are also called Check.
    modules = {path: module for path, module in modules.items() if _sets_gate(module) or not _has_other_check(module)}
    parameters = _check_parameters(modules.values())
    return sorted(
        {
            f"{path.relative_to(trace.root)}:{expression.lineno}: {ast.unparse(expression)}"
            for path, module in modules.items()
            for function in ast.walk(module)
            if isinstance(function, ast.FunctionDef)
            for expression in _gate_expressions(function, parameters)
            if not trace.has_evaluated(path, expression)
        }
    )


def _sets_gate(code: ast.AST) -> bool:
    return any(
        getattr(node, "arg", "") == "gate" or getattr(node, "attr", "") == "with_gate"
        for node in ast.walk(code)
        if not isinstance(node, ast.arg)
    )


def _has_other_check(module: ast.Module) -> bool:
    nodes = list(ast.walk(module))
    imports = (node for node in nodes if isinstance(node, ast.ImportFrom) and node.module == "pvefleet.model.verdict")
    is_imported = any(alias.name == "Check" for node in imports for alias in node.names)
    return not is_imported and any(isinstance(node, ast.Name) and node.id == "Check" for node in nodes)


def _mentions(annotation: ast.expr | None, name: str) -> bool:
    return annotation is not None and any(getattr(node, "id", "") == name for node in ast.walk(annotation))


def _check_parameters(modules: Iterable[ast.Module]) -> dict[str, set[str | int]]:
    """Return the names and positions of the parameters that take checks, by the name of the function or dataclass.

    A function that adds its own check to a step, such as ``with_import_gate``, gets :data:`_EXTENDS_GATE`.
    """
    found = defaultdict[str, set[str | int]](set)
    for node in (node for module in modules for node in ast.walk(module)):
        if isinstance(node, ast.FunctionDef):
            arguments = (*node.args.args, node.args.vararg, *node.args.kwonlyargs)
            declared = [(arg.arg, arg.annotation) for arg in arguments if arg and arg.arg != "self"]
        elif isinstance(node, ast.ClassDef):
            fields = (line for line in node.body if isinstance(line, ast.AnnAssign))
            declared = [(ast.unparse(line.target), line.annotation) for line in fields]
        else:
            continue
        for position, (name, annotation) in enumerate(declared):
            if (_mentions(annotation, "Step") or _mentions(annotation, "ActionStep")) and _sets_gate(node):
                found[node.name].add(_EXTENDS_GATE)
            if name not in _NOT_GATES and _mentions(annotation, "Check"):
                found[node.name] |= {name, position}
    return found


def _gate_expressions(function: ast.FunctionDef, parameters: Mapping[str, set[str | int]]) -> Iterator[ast.expr]:
    """Yield the expressions that pass or return checks, their branches, and the values of their local variables."""
    pending, assigned = list[ast.expr](), defaultdict[str, list[ast.expr]](list)
    for node in ast.walk(function):
        match node:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=name), attr="append" | "extend" | "insert")):
                assigned[name].append(node)
            case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)):
                wanted = {"gate", *parameters.get(name, ())}
                arguments = (*enumerate(node.args), *((keyword.arg, keyword.value) for keyword in node.keywords))
                values = [value for key, value in arguments if key in wanted and not _is_empty(value)]
                values += node.args if name == "with_gate" else []
                if values or _EXTENDS_GATE in wanted:
                    yield node
                    pending += values
            case ast.Return(value=value) | ast.Yield(value=value) | ast.YieldFrom(value=value):
                if _mentions(function.returns, "Check") and not _is_empty(value):
                    yield value
                    pending.append(value)
            case ast.Assign(targets=[target]) | ast.AnnAssign(target=target) | ast.AugAssign(target=target):
                for variable in getattr(target, "elts", [target]):
                    assigned[ast.unparse(variable)].append(node.value)
    while pending:
        branches, parts = _split(pending.pop(), assigned)
        yield from (branch for branch in branches if not _is_empty(branch))
        pending += [*branches, *parts]


def _split(node: ast.expr, assigned: dict[str, list[ast.expr]]) -> tuple[list[ast.expr], list[ast.expr]]:
    """Return the sources of *node*'s checks: first the conditional sources, then the unconditional ones."""
    branches, parts = list[ast.expr](), list[ast.expr]()
    match node:
        case ast.Name():
            branches = assigned.pop(node.id, [])
        case ast.IfExp():
            branches = [node.body, node.orelse]
        case ast.BoolOp():
            branches = node.values
        case ast.GeneratorExp() | ast.ListComp():
            branches = [node.elt]
        case ast.Call(func=ast.Name(id="partial" | "tuple" | "map") | ast.Attribute(attr="append" | "extend")):
            parts = node.args
        case ast.Tuple() | ast.List() | ast.Starred() | ast.BinOp():
            parts = [child for child in ast.iter_child_nodes(node) if isinstance(child, ast.expr)]
    return branches, parts


def _is_empty(node: ast.expr | None) -> bool:
    return node is None or isinstance(node, ast.Constant) or getattr(node, "elts", None) == []
