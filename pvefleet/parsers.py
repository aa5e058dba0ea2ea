"""The parsers for the output and files of Proxmox VE and corosync. This module is part of the public API.

Each parser has ``read(text)``, which returns frozen records, and a jc-compatible ``parse(text)``::

    from pvefleet.parsers import corosync_quorumtool

    corosync_quorumtool.read(text).quorate

The code is in the top-level package ``parsers``. ``pvefleet.parsers.NAME`` and ``parsers.NAME`` are the same module, so
the records and errors are those that pvefleet itself uses.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

from pvefleet.transport.bundled import import_bundled

_package = import_bundled("parsers", "parsers")
_modules = {name: import_module(f"parsers.{name}") for name in (*_package.names(), "errors")}

# These two lines make `import pvefleet.parsers.NAME` find the existing module instead of loading a second copy.
__path__: list[str] = []
sys.modules.update({f"{__name__}.{name}": module for name, module in _modules.items()})


def names() -> tuple[str, ...]:
    """Return the names of all parsers, sorted."""
    return tuple(_package.names())


def __getattr__(name: str) -> Any:
    if name not in _modules:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return _modules[name]


def __dir__() -> list[str]:
    return ["names", *_modules]
