"""The programs whose output pvefleet reads on a node, derived from the product's source code.

A program counts if a source of facts runs it, if any shell text of the product puts it in a pipe or a command
substitution, or if Python code uses the result of running it.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from importlib import import_module
from operator import attrgetter
from pathlib import Path

from pvefleet.facts.section import all_sections
from pvefleet.facts.sources import Source
from tests.outputs.shell_calls import scan

PRODUCT = Path(__file__).parents[2] / "pvefleet"

_BUILTINS = """. : [ break cd command continue echo eval exec exit export false kill local printf read return set shift
test trap true umask unset wait"""
_FILE_TOOLS = """awk base64 basename cat cmp cp cut date dd find grep gzip head id ln ls mkdir mktemp mv readlink rm
rmdir sed seq sha256sum sleep sort sync tail tar touch tr uname uniq wc"""
NOT_LISTED = frozenset(f"{_BUILTINS} {_FILE_TOOLS} python3 pvefleet".split())
"""The shell's builtins, the basic tools, and pvefleet's own programs. Every test of a script runs the real ones."""

_SUBCOMMANDS = re.compile(
    r"ceph (?:osd|mon|pg|config-key) [a-z-]+|(?:btrfs|ceph|dmsetup|ha-manager|ip|ipmitool|openssl|pct|pvecm|pvesh|pvesm"
    r"|pvesr|qemu-img|qm|systemctl|systemd-analyze|udevadm|zfs|zpool) [a-z][a-z\d_-]*"
)
_WRAPPERS = {"env": 0, "exec": 0, "flock": 1, "nice": 0, "probe": 1, "timeout": 1, "xargs": 0}
"""Programs that run another program, with the number of operands that precede its name."""
_OPTIONS_WITH_VALUE = {"-k", "-s", "-n"}
_RUNS_ON_NODE = re.compile(r"_program\.py|_on_node\.py|emergency/(job|guest_stopper)")
_STARTS_PROCESS = re.compile(r"\b_?(run|start|check_output|Popen)$")
_SENDS_SHELL = re.compile(r"Source|([\w.]+\.)?run_script")
_PYTHON = re.compile(r"\s*import \w")
_WITHOUT_SHELL = ("core/findings/", "cli/views/", "features/runbooks/grammar.py")
"""These modules only print commands, or have a vertical bar in their messages."""


def program_of(argv: Sequence[str]) -> str:
    """Return the name under which *argv* is listed: its program, and the subcommand if the program has such."""
    words = " ".join(word for word in (argv[0].rpartition("/")[2], *argv[1:]) if not word.startswith("-"))
    subcommand = _SUBCOMMANDS.match(re.sub(r"^ip addr\b", "ip address", words))
    return subcommand[0] if subcommand else words.partition(" ")[0]


def _unwrap(words: Sequence[str]) -> Sequence[str]:
    if words[:2] == ["set", "--"] and words[3:4] == ["$"]:  # probes.exec_unless_stuck
        return words[4:]
    if not words or words[0] not in _WRAPPERS:
        return words
    rest = list(words[1:])
    while rest and (rest[0].startswith("-") or "=" in rest[0] or (words[0] == "env" and rest[0].startswith("$"))):
        del rest[: 2 if rest[0] in _OPTIONS_WITH_VALUE and words[0] != "flock" else 1]
    return _unwrap(rest[_WRAPPERS[words[0]] :])


def _programs_of_argv(argv: Sequence[str]) -> Iterator[str]:
    words = _unwrap(argv)
    if words and words[0] in ("sh", "/bin/sh", "bash"):
        yield from programs_in(words[2], is_source=True) if words[1:2] == ["-c"] and words[2:] else ()
    elif words and re.fullmatch(r"(.*/)?[a-z][\w-]+", words[0]) and (name := program_of(words)) not in NOT_LISTED:
        yield name


def programs_in(shell: str, *, is_source: bool = False) -> Iterator[str]:
    """Yield the programs whose output *shell* reads. The output of a source is itself read."""
    for call in () if _PYTHON.match(shell) else scan(shell):
        if (call.is_read or is_source) and not call.is_discarded:
            yield from _programs_of_argv(call.words)


def _text_of(node: ast.AST) -> str:
    """Return the text of a string, with a variable in place of everything that is computed."""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_text_of, node.values))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else "${computed}"


def _strings(node: ast.AST) -> Iterator[str]:
    """Yield the strings below *node*, without docstrings and the commands that are only printed as advice."""
    if isinstance(node, ast.JoinedStr | ast.Constant):
        yield _text_of(node)
        return
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if not is_docstring and not (isinstance(node, ast.Call) and ast.unparse(node.func) == "native_step"):
        for child in ast.iter_child_nodes(node):
            yield from _strings(child)


def _argvs(node: ast.AST) -> Iterator[list[str]]:
    """Yield the command lines in a module that runs on a node, except in calls whose result is not used."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
        return
    if isinstance(node, ast.Call) and node.args and _STARTS_PROCESS.search(ast.unparse(node.func)):
        argv = list(map(_text_of, getattr(node.args[0], "elts", node.args)))
        is_for_guest = re.match(r"\S*(\.program|PROGRAMS\[)", ast.unparse(node.args[0]))
        yield from ([program, *argv[1:]] for program in ("qm", "pct")) if is_for_guest else (argv,)
    elif isinstance(node, ast.Attribute) and node.attr == "split" and " -" in _text_of(node.value):
        yield _text_of(node.value).split()
    elif isinstance(node, ast.Tuple | ast.List):
        argv = list(map(_text_of, node.elts))
        if any(re.match(r"--?[A-Za-z]", word) for word in argv[1:]) or argv[:1] == ["env"]:
            yield argv
    for child in ast.iter_child_nodes(node):
        yield from _argvs(child)


def _scripts_with_read_output(path: Path, tree: ast.AST) -> Iterator[str]:
    """Yield the sources that a module declares, and the scripts that it sends with ``run_script``."""
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call) and len(node.args) > 1]
    texts = [call.args[1] for call in calls if _SENDS_SHELL.fullmatch(ast.unparse(call.func))]
    if not texts:
        return
    module = import_module(".".join(path.relative_to(PRODUCT.parent).with_suffix("").parts))
    yield from (value.shell for value in vars(module).values() if isinstance(value, Source))
    for text in texts:
        yield _text_of(text)
        for name in filter(lambda node: isinstance(node, ast.Name | ast.Attribute), ast.walk(text)):
            with suppress(AttributeError):
                value = attrgetter(ast.unparse(name))(module)
                yield value if isinstance(value, str) and "\n" in value else ""


def _programs_of_module(path: Path) -> Iterator[str]:
    name, text = str(path.relative_to(PRODUCT)), path.read_text()
    runs_on_node = _RUNS_ON_NODE.search(name)
    if name.startswith(_WITHOUT_SHELL) or not (runs_on_node or re.search(r"\$\(|\s\|\s|Source\(|run_script\(", text)):
        return
    tree = ast.parse(text)
    for string in _strings(tree):
        if re.search(r"\$\(|\s\|\s", string):
            yield from programs_in(string)
    for script in _scripts_with_read_output(path, tree):
        yield from programs_in(script, is_source=True)
    for argv in _argvs(tree) if runs_on_node else ():
        yield from _programs_of_argv(argv)


@cache
def programs() -> dict[str, set[str]]:
    """Return each program with the sources and files that read its output."""
    found, functions = defaultdict(set), set()
    for source in {source for section in all_sections().values() for source in section.sources}:
        for program in programs_in(source.shell, is_source=True):
            found[program].add(source.name)
    for path in (*PRODUCT.rglob("*.sh"), *PRODUCT.rglob("*.py")):
        # A script can call a function that another file defines.
        functions.update(re.findall(r"(\w+)\(\) [{(]", path.read_text()))
        for program in programs_in(path.read_text()) if path.suffix == ".sh" else _programs_of_module(path):
            found[program].add(str(path.relative_to(PRODUCT)))
    # A program has no subcommand where Python computes it. The same source is then also found in its final form.
    with_subcommand = {program.partition(" ")[0] for program in found if " " in program}
    return {program: found[program] for program in sorted(found.keys() - functions - with_subcommand)}


def executables() -> set[str]:
    """Return the programs without their subcommands."""
    return {program.partition(" ")[0] for program in programs()}
