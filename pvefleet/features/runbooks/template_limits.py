"""A Jinja sandbox that also limits time and memory. Jinja's own sandbox restricts only what a template can access.

Each operation is charged to a budget, by the size of the values that it handles. An operation whose result can be much
larger than its operands is estimated before it runs.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sized
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import wraps
from itertools import chain
from typing import Any

from jinja2 import TemplateError, Undefined, nodes
from jinja2.runtime import Context
from jinja2.sandbox import ImmutableSandboxedEnvironment
from jinja2.utils import Namespace
from jinja2.visitor import NodeTransformer

MAX_OPERATIONS = 50_000
"""For one runbook on a cluster without guests."""
OPERATIONS_PER_GUEST_AND_NODE = 100
"""A printed runbook has a copy for each node, and each copy may loop over all guests."""
MAX_SIZE = 1_000_000
"""Of one value: a character counts 1, an item of a list _ITEM_SIZE."""
_MAX_BITS = 1024
_ITEM_SIZE = 10
_OPERATION_SIZE = 50
"""A value of this size costs as much as one operation."""

_PADDING = frozenset({"center", "ljust", "rjust", "zfill", "batch", "slice", "round", "to_bytes"})
"""Filters and methods whose result is as large as a number among their arguments."""
_REPEATING = frozenset({"expandtabs", "indent", "join", "replace", "tojson", "translate", "urlize", "wordwrap"})
"""Filters and methods that may insert an argument at every position of their subject."""
_FORMATTING = frozenset({"%", "format", "format_map"})
_FIELD = re.compile(r"%(?:\([^)]*\))?[-+ #\d.*]*|\{[^{}]*[{}]")


@dataclass(slots=True)
class Budget:
    """The operations that the templates of one runbook have used. The limit is 0 until the cluster is known."""

    used: float = 0
    limit: int = 0

    def allow_for(self, *, nodes: int, guests: int) -> None:
        """Set the limit by the size of the cluster."""
        self.limit = MAX_OPERATIONS + OPERATIONS_PER_GUEST_AND_NODE * nodes * guests


_BUDGET: ContextVar[Budget] = ContextVar("template budget")


@contextmanager
def charged_to(budget: Budget) -> Iterator[None]:
    """Charge the templates that are evaluated in this block to *budget*."""
    token = _BUDGET.set(budget)
    try:
        yield
    finally:
        _BUDGET.reset(token)


def charge(size: float, operations: int = 1) -> None:
    """Charge an operation on a value of this size. Raise TemplateError at a limit."""
    if size > MAX_SIZE:
        raise TemplateError(f"a value exceeds the limit of {MAX_SIZE:,} characters or {MAX_SIZE // _ITEM_SIZE:,} items")
    budget = _BUDGET.get()
    budget.used += operations + size / _OPERATION_SIZE
    if budget.used > budget.limit:
        raise TemplateError(f"the runbook exceeds the limit of {budget.limit:,} template operations")


def _size(value: Any) -> int:
    """Return the size of *value* with everything nested in it. Counting stops above the limit."""
    size, pending = 0, [value]
    while pending and size <= MAX_SIZE:
        value = pending.pop()
        if isinstance(value, str | bytes):
            size += len(value)
        elif isinstance(value, Namespace):
            pending.append(object.__getattribute__(value, "_Namespace__attrs"))
        elif isinstance(value, Collection) and not isinstance(value, Undefined):
            size += _ITEM_SIZE * len(value)
            if isinstance(value, Mapping):
                pending += chain(value, value.values())
            elif not isinstance(value, range):
                pending += value
    return size


def _length(value: Any) -> int:
    return len(value) if isinstance(value, Sized) and not isinstance(value, Undefined) else 0


def _estimate(name: str, subject: Any, arguments: Iterable[Any]) -> int:
    """Return an upper bound for how much the filter or method *name* adds to its subject."""
    if name not in _PADDING | _REPEATING | _FORMATTING:
        return 0
    arguments = list(arguments)
    if name == "join":
        return _length(subject) * max(map(_length, arguments), default=0)
    if name in _FORMATTING:
        fields = _FIELD.findall(str(subject))
        widths = sum(int(digits) for field in fields for digits in re.findall(r"\d+", field))
        if not any("*" in field or field.endswith("{") for field in fields):
            return widths + len(fields) * _size(arguments)
        return widths + len(fields) * sum(int(digits) for digits in re.findall(r"\d+", str(arguments)))
    largest = max((abs(value) if isinstance(value, int) else _size(value) for value in arguments), default=0)
    if name == "replace" and arguments and isinstance(subject, str) and isinstance(arguments[0], str):
        return max(map(_size, arguments)) * (subject.count(arguments[0]) + 1)
    return largest * (1 if name in _PADDING else max(_size(subject), 1))


def charged(value: Any) -> Any:
    """Charge an operation on *value*, and return the value."""
    charge(_size(value))
    return value


def _scanned(value: Any) -> Any:
    charge(_length(value))
    return value


def _limited_filter(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    # Jinja passes some filters its context or environment before the subject.
    subject_at = int(hasattr(function, "jinja_pass_arg"))

    @wraps(function)
    def limited(*args: Any, **kwargs: Any) -> Any:
        subject, *others = args[subject_at:]
        if name == "join" and isinstance(subject, Iterator):
            subject = list(subject)
        arguments = [*others, *kwargs.values()]
        charge(_size([subject, *arguments]) + _estimate(name, subject, arguments))
        result = function(*args[:subject_at], subject, *others, **kwargs)
        return map(charged, result) if isinstance(result, Iterator) else charged(result)

    return limited


class _Charging(NodeTransformer):
    """Inserts a charge into the constructs that Jinja's sandbox does not intercept."""

    def generic_visit(self, node: nodes.Node, *args: Any, **kwargs: Any) -> nodes.Node:
        node = super().generic_visit(node, *args, **kwargs)
        if isinstance(node, nodes.For) and isinstance(node.iter, nodes.Expr):
            node.iter = _filtered(node.iter, "_charged")
        if isinstance(node, nodes.For | nodes.Macro | nodes.CallBlock | nodes.Block):
            text = sum(len(data.data) for data in node.find_all(nodes.TemplateData))
            operations = nodes.Const(1 + sum(1 for _ in node.find_all(nodes.Stmt)))
            node.body.insert(0, nodes.ExprStmt(_filtered(nodes.Const(text), "_charge", operations), lineno=node.lineno))
        if isinstance(node, nodes.Operand | nodes.Compare):
            node.expr = _filtered(node.expr, "_scanned")
        if isinstance(node, nodes.Concat):
            node.nodes = [_filtered(operand, "_charged") for operand in node.nodes]
        builds = isinstance(node, nodes.Concat | nodes.List | nodes.Dict | nodes.Tuple)
        slices = isinstance(node, nodes.Getitem) and isinstance(node.arg, nodes.Slice)
        if (builds or slices) and isinstance(node, nodes.Expr) and getattr(node, "ctx", "load") == "load":
            return _filtered(node, "_charged")
        return node


def _filtered(value: nodes.Expr, name: str, *args: nodes.Expr) -> nodes.Filter:
    return nodes.Filter(value, name, list(args), [], None, None, lineno=value.lineno)


class LimitedEnvironment(ImmutableSandboxedEnvironment):
    """Evaluates templates only inside :func:`charged_to`."""

    intercepted_binops = frozenset({"+", "*", "**", "%"})

    def __init__(self, **options: Any) -> None:
        # The optimizer would evaluate constant expressions once more while it compiles.
        super().__init__(optimized=False, **options)
        self.filters = {name: _limited_filter(name, function) for name, function in self.filters.items()}
        self.filters |= {"_charge": charge, "_charged": charged, "_scanned": _scanned}
        del self.globals["lipsum"]

    def compile(self, source: Any, *args: Any, **kwargs: Any) -> Any:
        tree = _Charging().visit(self.parse(source) if isinstance(source, str) else source)
        return super().compile(tree.set_environment(self), *args, **kwargs)

    def call_binop(self, context: Context, operator: str, left: Any, right: Any) -> Any:
        if isinstance(left, int) and isinstance(right, int):
            if (left.bit_length() - 1) * (right if operator == "**" else 1) > _MAX_BITS:
                raise TemplateError(f"a number exceeds the limit of {_MAX_BITS} bits")
        elif operator == "*" and isinstance(left, int) != isinstance(right, int):
            charge(max(0, _size(right) * left if isinstance(left, int) else _size(left) * right))
        elif isinstance(left, str):
            charge(_estimate(operator, left, [right]))
        return charged(super().call_binop(context, operator, left, right))

    def call(self, context: Context, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        name = getattr(function, "__name__", "") if not isinstance(function, Undefined) else ""
        # The sandbox replaces str.format by a function that wraps the method.
        subject = getattr(getattr(function, "__wrapped__", function), "__self__", None) if name else None
        if isinstance(subject, str | bytes | int):
            args = tuple(list(value) if isinstance(value, Iterator) else value for value in args)
            arguments = [*args, *(value for key, value in kwargs.items() if not key.startswith("_"))]
            charge(_size([subject, *arguments]) + _estimate(name, subject, arguments))
        return charged(super().call(context, function, *args, **kwargs))
