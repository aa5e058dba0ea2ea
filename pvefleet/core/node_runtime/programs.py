"""Turn a module into a self-contained program for a node's python3, which has only the standard library."""

from __future__ import annotations

import ast
from contextlib import suppress
from functools import cache
from pkgutil import get_data

_IMPORTER = """\
import sys
class _Importer:
    sources = {sources!r}
    def find_spec(self, name, path=None, target=None):
        if name in self.sources:
            return type(sys.__spec__)(name, self, is_package=not self.sources[name])
    def create_module(self, spec):
        return None
    def exec_module(self, module):
        exec(compile(self.sources[module.__name__], module.__name__, "exec"), vars(module))
sys.meta_path.insert(0, _Importer())
exec(compile({main!r}, {name!r}, "exec"))
"""


def python_program(module: str, call: str = "") -> str:
    """Return a program that runs the named *module* as ``__main__``, and then the code *call* in its namespace.

    The program contains the modules that *module* imports with ``from pvefleet… import …``, directly or indirectly.
    Packages are empty on the node. A module without such imports is sent as it is. Nothing is executed here.

    Run the text from standard input or a file, or with ``python3 -c`` if it is below 128 KiB, the limit of an argument.
    """
    sources: dict[str, str] = {}
    _add_imports(main := _source(module), sources)
    return (_IMPORTER.format(sources=sources, main=main, name=module) if sources else main) + call


def _add_imports(source: str, sources: dict[str, str]) -> None:
    for name in _imported_modules(source):
        if name not in sources:
            sources[name] = _source(name)
            _add_imports(sources[name], sources)


@cache
def _imported_modules(source: str) -> tuple[str, ...]:
    """Return the modules of pvefleet that *source* imports, and their packages."""
    if "from pvefleet" not in source:
        return ()  # Parsing takes milliseconds, and some programs are built whenever a command starts.
    modules: list[str] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and node.module and node.module.partition(".")[0] == "pvefleet":
            modules += (node.module.rsplit(".", depth)[0] for depth in range(node.module.count(".") + 1))
            if not _source(node.module):
                modules += (f"{node.module}.{submodule.name}" for submodule in node.names)
    return tuple(modules)


@cache
def _source(module: str) -> str:
    """Return the source of a module, from a directory or from pvefleet.pyz. For a package, return an empty string."""
    path = module.partition(".")[2].replace(".", "/")
    with suppress(OSError):
        return (get_data("pvefleet", f"{path}.py") or b"").decode()
    get_data("pvefleet", f"{path}/__init__.py".lstrip("/"))  # Raises OSError if there is no such package either.
    return ""
