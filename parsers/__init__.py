"""Parse the native output of Proxmox VE and corosync into frozen records, with one module per command or file format.

Modules are imported on demand: ``parsers.get("corosync_quorumtool")`` loads a single module. Every parser module
provides:

* ``read(text) -> record``: pure and strict. It raises :class:`parsers.errors.ParseError` for unrecognized input.
* ``parse(data, raw=False, quiet=False)`` and ``info``: the same parser with the interface of the jc project, for
  ``jc.parse(module, text)``.

Parsers check the text, not whether the command succeeded. Empty input is valid for commands that may print nothing and
for files that may be empty, so check the exit status before you trust the result.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from types import ModuleType

_NOT_PARSERS = frozenset({"errors", "jcbridge"})


@cache
def names() -> tuple[str, ...]:
    """Return the names of all parsers, sorted: the modules of this directory without a leading underscore."""
    from pkgutil import iter_modules

    found = (module.name for module in iter_modules(__path__))
    return tuple(sorted(name for name in found if not name.startswith("_") and name not in _NOT_PARSERS))


def get(name: str) -> ModuleType:
    """Return the parser module *name*.

    Raises:
        KeyError: there is no such parser.
    """
    if name not in names():
        raise KeyError(name)
    return import_module(f"{__name__}.{name}")
