"""Import rules that the contracts in pyproject.toml cannot express.

The contracts order the project's packages. These tests check which libraries a module may import, which imports must be
deferred, and that pure modules do no I/O.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROJECT_PACKAGES = ("fabfile", "parsers", "pvefleet", "lab", "tasks")

LIBRARIES = {
    "benchmarks": ("tasks",),
    "cattrs": ("pvefleet.transport.toml_records", "pvefleet.engine.codec", "pvefleet.facts.guests.records"),
    "docs": ("tasks",),
    "fabric": ("pvefleet.transport.ssh", "pvefleet.cli.ssh_program", "pvefleet.cli.mounted_executor"),
    "invoke": (
        "pvefleet.transport.ssh",
        "pvefleet.cli",
        "pvefleet.api",
        "pvefleet.__main__",
        "fabfile.__init__",
        "lab.cli",
        "tasks",
    ),
    "jc": ("parsers.jcbridge",),
    "jinja2": ("pvefleet.cli.views", "pvefleet.features.runbooks"),
    "markdown_it": ("pvefleet.features.runbooks",),
    "mfusepy": ("lab",),
    "paramiko": ("pvefleet.transport.ssh",),
    "platformdirs": ("pvefleet.transport",),
    "rich": ("pvefleet.cli.views",),
    "testinfra": ("pvefleet.features.status.acceptance_backend",),
    "tomlkit": ("pvefleet.transport",),
    "urllib3": ("pvefleet.transport.http_request",),
    "yaml": ("pvefleet.features.runbooks",),
}
"""The modules and packages that may import each library. An unlisted library may not be imported at all.

benchmarks/ and docs/ are listed as libraries, because they are not part of the product.
"""

VIEW = "view"
"""The ending of the names of feature modules that may import rich."""

DEFERRED_IMPORTS = {
    "jc": PROJECT_PACKAGES,
    "cattrs": ("pvefleet.facts",),
    "benchmarks": ("tasks",),
    "docs": ("tasks",),
    "lab": ("tasks", "pvefleet"),
    "fabfile": ("pvefleet",),
    "pvefleet.transport.ssh": (
        "pvefleet.cli",
        "pvefleet.features.access",
        "pvefleet.features.membership",
        "pvefleet.features.status",
        "pvefleet.features.runbooks",
        "fabfile",
        "tasks",
    ),
    "fabric": ("tasks",),
}
"""For each import that is slow or missing on a node, the modules that may use it only inside a function."""
TOP_LEVEL_EXCEPTIONS = (("tasks", "lab.cli"),)
"""The exceptions, as module and import: `inv --list` shows the lab's tasks."""

COMMAND = "pvefleet.__main__"
"""The installed `pvefleet` command, which collects the tasks as tasks.py does for `inv`."""

IMPURE_MODULES = frozenset(
    {
        "asyncio",
        "builtins",
        "getpass",
        "glob",
        "http",
        "io",
        "locale",
        "logging",
        "multiprocessing",
        "os",
        "pathlib",
        "platform",
        "pwd",
        "random",
        "secrets",
        "select",
        "shutil",
        "signal",
        "socket",
        "ssl",
        "subprocess",
        "sys",
        "tempfile",
        "threading",
        "time",
        "urllib",
        "uuid",
        "warnings",
    }
)
IMPURE_CALLS = frozenset({"breakpoint", "eval", "exec", "input", "open", "print"})
CLOCKS = frozenset({"now", "today", "utcnow"})
IMPURE_PACKAGES = ("pvefleet.cli", "pvefleet.transport", "rich")
PURE = ("parsers", "pvefleet.core.findings", "pvefleet.core.storage", "pvefleet.model", "pvefleet.features")
"""The packages that use no files, clocks, processes or terminal."""
IO_SUFFIXES = ("command", VIEW, "program", "on_node", "recording")
"""In those packages, a module whose name has one of these endings may do I/O."""
IO_MODULES = frozenset(
    f"pvefleet.features.{name}"
    for name in (
        "agent.alerts.mail",
        "agent.alerts.outbox",
        "agent.alerts.senders",
        "agent.alerts.settings",
        "agent.alerts.settings_file",
        "agent.alerts.shared_state",
        "agent.single_file",
        "anonymize.outputs",
        "certificates.sources.certificates",
        "recovery.backup.archive",
        "recovery.backup.encryption",
        "status.acceptance_backend",
    )
)
"""The other modules that may do I/O."""
PURE_RECORDS = ("pvefleet.transport.hosts_editing.HostsChange",)
"""The records of an impure package that pure modules may import."""

TERMINAL = ("pvefleet.cli.views", "pvefleet.transport.environment")
"""The modules that may use the terminal or detect it."""

INDEXES = ("parsers", "fabfile")
"""The packages whose __init__ discovers their modules, and may therefore use the import system."""


@dataclass(frozen=True, slots=True)
class Import:
    """An imported name, such as ``fabric.connection.Connection``. *late* is true for an import inside a function."""

    name: str
    line: int
    late: bool


def within(name: str, *packages: str) -> bool:
    return any(name == package or name.startswith(package + ".") for package in packages)


def imports(source: str, module: str, *, is_package: bool = False, type_only: bool = True) -> Iterator[Import]:
    """Yield the full name of each import in *source*; with *type_only*, also those under ``if TYPE_CHECKING``."""
    package = module.split(".") if is_package else module.split(".")[:-1]

    def visit(node: ast.AST, late: bool) -> Iterator[Import]:
        match node:
            case ast.Import():
                for alias in node.names:
                    yield Import(alias.name, node.lineno, late)
            case ast.ImportFrom():
                start = package[: len(package) - node.level + 1] if node.level else []
                base = ".".join([*start, *filter(None, [node.module])])
                for alias in node.names:
                    yield Import(f"{base}.{alias.name}", node.lineno, late)
            case ast.If(test=ast.Name("TYPE_CHECKING")):
                for child in node.body if type_only else ():
                    yield from visit(child, True)
                for child in node.orelse:
                    yield from visit(child, late)
            case _:
                inside = late or isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda))
                for inner in ast.iter_child_nodes(node):
                    yield from visit(inner, inside)

    yield from visit(ast.parse(source), False)


def import_faults(source: str, module: str, *, is_package: bool = False) -> list[str]:
    """Return one sentence for each import of *module* that breaks a rule."""
    faults = []
    for found in imports(source, module, is_package=is_package):
        top = found.name.partition(".")[0]
        if top in LIBRARIES:
            shows = top == "rich" and module.endswith(VIEW)
            if not shows and not within(f"{module}.__init__" if is_package else module, *LIBRARIES[top]):
                faults.append(f"{module}:{found.line} imports {top}, which only {' and '.join(LIBRARIES[top])} may")
        elif top not in sys.stdlib_module_names and top not in PROJECT_PACKAGES:
            faults.append(f"{module}:{found.line} imports {top}, which no table of libraries lists")
        for late, users in DEFERRED_IMPORTS.items():
            excepted = any(
                module == importer and within(found.name, imported) for importer, imported in TOP_LEVEL_EXCEPTIONS
            )
            if within(found.name, late) and within(module, *users) and not found.late and not excepted:
                faults.append(f"{module}:{found.line} imports {late} outside a function")
        if top == "lab" and not within(module, "lab", "tasks", COMMAND):
            faults.append(f"{module}:{found.line} imports the lab")
        faults += fabfile_faults(found, module, is_package=is_package)
    return faults


def fabfile_faults(found: Import, module: str, *, is_package: bool) -> Iterator[str]:
    """Check that a task module imports only ``pvefleet.cli`` at the top level, and no other task module."""
    top = found.name.partition(".")[0]
    if not within(module, "fabfile"):
        if top == "fabfile" and module not in ("tasks", COMMAND):
            yield f"{module}:{found.line} imports a task module"
        return
    if top in ("subprocess", "parsers", "tasks"):
        yield f"{module}:{found.line} imports {top}"
    if is_package:
        return
    if top == "fabfile":
        yield f"{module}:{found.line} imports another task module"
    if top == "pvefleet" and not found.late and not within(found.name, "pvefleet.cli"):
        yield f"{module}:{found.line} imports {found.name} outside a function"


def purity_faults(source: str, module: str, *, is_package: bool = False) -> list[str]:
    """Return the places where *module* could use files, processes, clocks, the environment or the terminal."""
    faults = []
    if not (is_package and module in INDEXES):
        for found in imports(source, module, is_package=is_package):
            if found.name.partition(".")[0] in IMPURE_MODULES:
                faults.append(f"{module}:{found.line} imports {found.name}")
        for found in imports(source, module, is_package=is_package, type_only=False):
            if within(found.name, *IMPURE_PACKAGES) and found.name not in PURE_RECORDS:
                faults.append(f"{module}:{found.line} imports {found.name}")
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(name)) if name in IMPURE_CALLS:
                faults.append(f"{module}:{node.lineno} calls {name}()")
            case ast.Call(func=ast.Attribute(attr=name)) if name in CLOCKS:
                faults.append(f"{module}:{node.lineno} reads the clock: {name}()")
    return faults


def terminal_faults(source: str, module: str) -> list[str]:
    """Return the places where *module* prints or prompts, which only views may do."""
    faults = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(("print" | "input") as name)):
                faults.append(f"{module}:{node.lineno} calls {name}()")
            case ast.Attribute(value=ast.Name("sys"), attr=("stdout" | "stderr" | "stdin") as stream):
                faults.append(f"{module}:{node.lineno} uses sys.{stream}")
    return faults


def modules(*tops: str) -> Iterator[tuple[str, str, bool]]:
    """Yield the source and name of each module below *tops*, and whether the module is a package."""
    for top in tops:
        single = ROOT / f"{top}.py"
        for path in [single] if single.exists() else sorted((ROOT / top.replace(".", "/")).rglob("*.py")):
            parts = path.relative_to(ROOT).with_suffix("").parts
            is_package = parts[-1] == "__init__"
            yield path.read_text(), ".".join(parts[:-1] if is_package else parts), is_package


@pytest.mark.slow
def test_every_import_of_the_project_follows_the_import_rules() -> None:
    faults = [
        fault
        for source, module, is_package in modules(*PROJECT_PACKAGES)
        for fault in import_faults(source, module, is_package=is_package)
    ]
    assert not faults, "\n".join(faults)


def import_cycle(sources: dict[str, str]) -> list[str]:
    """Return one import cycle among *sources*, by module name. Imports in functions and type-only imports count."""
    graph = {}
    for module, source in sources.items():
        names = {found.name for found in imports(source, module)}
        graph[module] = {name if name in sources else name.rpartition(".")[0] for name in names} & sources.keys()
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []


@pytest.mark.slow
def test_the_product_and_the_lab_have_no_import_cycle() -> None:
    product = modules("fabfile", "parsers", "pvefleet", "lab")
    assert import_cycle({module: source for source, module, is_package in product if not is_package}) == []


def test_a_cycle_through_an_import_in_a_function_is_found() -> None:
    sources = {"app.first": "from app.second import name", "app.second": "def late():\n    from app import first"}
    assert set(import_cycle(sources)) == sources.keys()


def test_a_cycle_through_a_type_only_import_is_found() -> None:
    sources = {"app.first": "import app.second", "app.second": "if TYPE_CHECKING:\n    import app.first"}
    assert set(import_cycle(sources)) == sources.keys()


@pytest.mark.slow
def test_parsers_checks_reports_and_procedures_do_no_io() -> None:
    faults = [
        fault
        for source, module, is_package in modules(*PURE)
        if module not in IO_MODULES and not module.endswith(IO_SUFFIXES)
        for fault in purity_faults(source, module, is_package=is_package)
    ]
    assert not faults, "\n".join(faults)


@pytest.mark.slow
def test_only_views_print_or_prompt() -> None:
    faults = [
        fault
        for source, module, _ in modules("fabfile", "parsers", "pvefleet")
        if not within(module, *TERMINAL) and not module.endswith(VIEW)
        for fault in terminal_faults(source, module)
    ]
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize(
    ("module", "source"),
    [
        ("pvefleet.facts.links", "import fabric"),
        ("pvefleet.transport.local", "from paramiko.client import SSHClient"),
        ("pvefleet.features.membership.join", "def act():\n    import invoke"),
        ("pvefleet.cli.report", "from rich.table import Table"),
        ("pvefleet.facts.cluster_facts", "import platformdirs"),
        ("parsers.qm_list", "def read(text):\n    import jc"),
        ("parsers.jcbridge", "import jc"),
        ("lab.client", "import paramiko"),
        ("pvefleet.cli.views.table", "import requests"),
        ("pvefleet.cli.task", "from pvefleet.transport.ssh import connect"),
        ("pvefleet.cli.task", "from pvefleet.transport import ssh"),
        ("pvefleet.cli.executor", "from fabric import Executor"),
        ("pvefleet.cli.executor", "from pvefleet.transport.ssh import connect"),
        ("pvefleet.cli.lab", "def up():\n    from lab.client import Lab"),
        ("fabfile.cluster", "import subprocess"),
        ("fabfile.cluster", "def join(c):\n    from fabfile import ha"),
        ("fabfile.cluster", "def join(c):\n    from . import ha"),
        ("fabfile.cluster", "from pvefleet.model import quorum"),
        ("fabfile.cluster", "def join(c):\n    import fabric"),
        ("fabfile.cluster", "from invoke import task"),
        ("pvefleet.cli.task", "import fabfile"),
        (COMMAND, "import fabfile"),
        ("tasks", "from lab import client"),
    ],
)
def test_the_import_check_reports_an_import_that_breaks_a_rule(module: str, source: str) -> None:
    assert len(import_faults(source, module)) >= 1


@pytest.mark.parametrize(
    ("module", "source"),
    [
        ("pvefleet.transport.ssh.connect", "import fabric\nfrom paramiko import SSHException"),
        ("pvefleet.cli.ssh_program", "from fabric.main import Fab"),
        ("pvefleet.cli.task", "def nodes():\n    from pvefleet.transport.ssh import connect"),
        ("pvefleet.cli.views.table", "import rich"),
        ("parsers.jcbridge", "def parse(name, text):\n    import jc"),
        (
            "fabfile.cluster",
            "from pvefleet.cli import task\ndef join(c):\n    from pvefleet.features.membership import join",
        ),
        ("fabfile.cluster", "if TYPE_CHECKING:\n    from pvefleet.facts import cluster_facts"),
        (COMMAND, "def tasks():\n    import fabfile\n    from lab.cli import ns"),
        ("tasks", "import fabfile\nfrom lab.cli import ns\ndef demo(c):\n    import lab.demo"),
    ],
)
def test_the_import_check_accepts_an_allowed_import(module: str, source: str) -> None:
    assert import_faults(source, module) == []


def test_the_fabfile_package_may_import_its_own_task_modules() -> None:
    source = "from invoke import Collection\nfrom fabfile import cluster\nfrom . import ha"
    assert import_faults(source, "fabfile", is_package=True) == []


@pytest.mark.parametrize(
    "source",
    [
        "import os",
        "from time import monotonic",
        "def f():\n    import socket",
        "import subprocess as s",
        "from pathlib import Path",
        "print(1)",
        "data = open('x').read()",
        "from datetime import datetime\nage = datetime.now()",
        "import datetime\nage = datetime.date.today()",
        "from pvefleet.cli.fleet import Fleet",
    ],
)
def test_the_purity_check_reports_a_line_that_does_io(source: str) -> None:
    assert len(purity_faults(source, "pvefleet.model.quorum.state")) == 1


def test_the_purity_check_accepts_arithmetic_on_given_times() -> None:
    assert purity_faults("from datetime import timedelta\nimport re\nimport math", "parsers.qm_list") == []


@pytest.mark.parametrize("source", ["print('x')", "answer = input()", "import sys\nsys.stderr.write('x')"])
def test_the_terminal_check_reports_a_module_that_prints_or_prompts(source: str) -> None:
    assert len(terminal_faults(source, "pvefleet.cli.task")) == 1
