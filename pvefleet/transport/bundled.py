"""Import the packages that are siblings of pvefleet/ in a checkout, without changing ``sys.path``."""

from __future__ import annotations

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType

from pvefleet.transport.paths import project_root


def import_bundled(directory: str, name: str) -> ModuleType:
    """Import the package in *directory* of the project root as the module *name*, unless it is imported already.

    Raises:
        ImportError: a different module has been imported under *name*.
    """
    file = project_root() / directory / "__init__.py"
    if (module := sys.modules.get(name)) is not None:
        origin = getattr(module, "__file__", None)
        if origin is None or Path(origin).resolve() != file.resolve():
            raise ImportError(
                f"pvefleet needs the module name {name!r}, which {module!r} has taken; rename that module"
            )
        return module
    spec = spec_from_file_location(name, file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module
