"""Where things stand on this machine: the tree that we are part of, and the inventory.

It is what ``pvefleet`` loads first, before ``parsers`` can be imported: it needs nothing of that.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.program import PROGRAM

if TYPE_CHECKING:
    from pvefleet.fleet.environment import Environment

# Links stay: the single file is reached by one, to a copy in memory that has no other name.
_PACKAGE = Path(__file__).absolute().parents[1]
_BUNDLED = _PACKAGE / "_bundled"
"""In the installed package it holds what stands beside pvefleet/ in a checkout."""


def project_root() -> Path:
    """Return the folder that holds fabfile/, parsers/ and lab/."""
    return _BUNDLED if _BUNDLED.is_dir() else _PACKAGE.parent


def typed_path(text: str) -> Path:
    """Return the path that an operator typed, ``~`` for a home."""
    try:
        return Path(text).expanduser()
    except RuntimeError as error:
        raise UsageError(f"{text}: cannot expand {text.partition('/')[0]}: no such home directory") from error


def hosts_toml(environment: Environment) -> Path:
    """Return which hosts.toml holds: the one that ``PVEFLEET_HOSTS`` names, else the first that there is.

    Raises:
        InventoryError: there is none, or it may have been put there by anybody.
    """
    if found := hosts_toml_in_use(environment):
        return found
    raise InventoryError(
        f"no hosts.toml (the list of nodes) was found in {' or '.join(map(str, _folders()))}",
        hint=f"create it from any reachable node: {PROGRAM} cluster.discover ADDRESS",
    )


def hosts_toml_to_write(environment: Environment) -> Path:
    """Return the hosts.toml that holds; where there is none, the place of the user's own.

    Raises:
        InventoryError: it may have been put there by anybody.
        UsageError: the user has no home.
    """
    if found := hosts_toml_in_use(environment):
        return found
    from platformdirs import user_config_path

    with suppress(RuntimeError):
        if (folder := user_config_path("pvefleet")).is_absolute():
            return folder / "hosts.toml"
    raise UsageError(
        "cannot create hosts.toml: the current user has no home directory", hint="set a path: PVEFLEET_HOSTS=FILE"
    )


def hosts_toml_in_use(environment: Environment) -> Path | None:
    """Return the hosts.toml that holds; None where there is none."""
    named = environment.variables.get("PVEFLEET_HOSTS")
    if named:
        path = Path(named)
        with suppress(RuntimeError):  # it begins with the home of somebody who has none
            path = path.expanduser()
        return path.absolute()
    for folder in _folders():
        file = folder / "hosts.toml"
        if _is_there(file):
            if folder != project_root():
                _refuse_anybodys(file)
            return file
    return None


def _folders() -> Iterator[Path]:
    """Yield the places in their order; libraries are loaded for the later ones alone."""
    here = None
    with suppress(FileNotFoundError):
        here = Path.cwd()
    # Whoever looks into /etc/pve may wait for ever.
    if here and not here.is_relative_to("/etc/pve") and os.access(here, os.X_OK):
        yield here
    if (root := project_root()) not in (here, _BUNDLED) and root.is_dir():
        yield root
    from platformdirs import user_config_path

    with suppress(RuntimeError):  # a user without a home
        yield user_config_path("pvefleet")
    yield Path("/etc/pvefleet")


def _is_there(file: Path) -> bool:
    """Is there such a file? One that we may not look at counts: what is wrong with it has to be told."""
    try:
        file.lstat()
    except PermissionError:
        return True
    except OSError:
        return False
    return True


def _refuse_anybodys(file: Path) -> None:
    """Refuse a stranger's file in a folder like /tmp: it could name machines and programs of the stranger's choice."""
    with suppress(PermissionError):
        if file.parent.stat().st_mode & stat.S_IWOTH and file.lstat().st_uid not in (0, os.geteuid()):
            raise InventoryError(
                f"refusing to use {file}: it belongs to another user and is in a world-writable directory",
                hint=f"if you trust the file, set PVEFLEET_HOSTS={file}",
            )
