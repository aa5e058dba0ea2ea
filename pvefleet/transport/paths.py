"""Locate pvefleet's own files and hosts.toml on the local host.

``pvefleet`` imports this module first, before ``parsers`` is importable, so it must not depend on that package.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.task_call import TaskCall

if TYPE_CHECKING:
    from pvefleet.transport.environment import Environment

# Do not resolve links: the single file is reached through a link to an in-memory copy that has no other path.
_PACKAGE = Path(__file__).absolute().parents[1]
_BUNDLED = _PACKAGE / "_bundled"
"""In the installed package, this directory holds what is next to pvefleet/ in a checkout."""


def project_root() -> Path:
    """Return the directory that contains fabfile/, parsers/ and lab/."""
    return _BUNDLED if _BUNDLED.is_dir() else _PACKAGE.parent


def require_hosts_toml(environment: Environment) -> Path:
    """Return the hosts.toml in use: the file that ``PVEFLEET_HOSTS`` names, or else the first file found.

    Raises:
        InventoryError: no file was found, or any user could have created the file.
    """
    if found := hosts_toml_in_use(environment):
        return found
    raise InventoryError(
        f"no hosts.toml (the list of nodes) was found in {' or '.join(map(str, _search_directories()))}",
        hint=pvefleet_step("create it from any reachable node", TaskCall("cluster.discover ADDRESS")),
    )


def hosts_toml_to_write(environment: Environment) -> Path:
    """Return the hosts.toml in use, or else the path for a new file in the user's configuration directory.

    Raises:
        InventoryError: any user could have created the file.
        UsageError: the user has no home directory.
    """
    if found := hosts_toml_in_use(environment):
        return found
    with suppress(RuntimeError):
        if (directory := _user_config_directory()).is_absolute():
            return directory / "hosts.toml"
    raise UsageError(
        "cannot create hosts.toml: the current user has no home directory", hint="set a path: PVEFLEET_HOSTS=FILE"
    )


def hosts_toml_in_use(environment: Environment) -> Path | None:
    """Return the hosts.toml in use, or None if there is none."""
    configured = environment.variables.get("PVEFLEET_HOSTS")
    if configured:
        path = Path(configured)
        with suppress(RuntimeError):  # the path starts with a home directory that does not exist
            path = path.expanduser()
        return path.absolute()
    for directory in _search_directories():
        file = directory / "hosts.toml"
        if _may_exist(file):
            if directory != project_root():
                _refuse_untrusted_file(file)
            return file
    return None


def _search_directories() -> Iterator[Path]:
    """Yield the directories to search, in order. platformdirs is imported only if the search gets that far."""
    cwd = None
    with suppress(FileNotFoundError):
        cwd = Path.cwd()
    # Any access to /etc/pve can block forever.
    if cwd and not cwd.is_relative_to("/etc/pve") and os.access(cwd, os.X_OK):
        yield cwd
    if (root := project_root()) not in (cwd, _BUNDLED) and root.is_dir():
        yield root
    with suppress(RuntimeError):  # the user has no home directory
        yield _user_config_directory()
    yield Path("/etc/pvefleet")


def _user_config_directory() -> Path:
    """Return ``~/.config/pvefleet`` or its XDG replacement. As with git, that also applies on macOS."""
    from platformdirs.unix import Unix

    return Unix("pvefleet").user_config_path


def _may_exist(file: Path) -> bool:
    """Check whether *file* exists. An inaccessible file counts as existing, so that the error is reported."""
    try:
        file.lstat()
    except PermissionError:
        return True
    except OSError:
        return False
    return True


def _refuse_untrusted_file(file: Path) -> None:
    """Refuse another user's file in a world-writable directory such as /tmp: it could name any hosts and programs."""
    with suppress(PermissionError):
        if file.parent.stat().st_mode & stat.S_IWOTH and file.lstat().st_uid not in (0, os.geteuid()):
            raise InventoryError(
                f"refusing to use {file}: it belongs to another user and is in a world-writable directory",
                hint=f"if you trust the file, set PVEFLEET_HOSTS={file}",
            )
