"""Load the shell scripts that run on the nodes. Each script is a ``.sh`` file next to the module that uses it."""

from __future__ import annotations

import shlex
from itertools import dropwhile
from pkgutil import get_data


def shell_script(package: str | None, name: str, *fragments: str, **arguments: object) -> str:
    """Return the file *name* of *package* as a script for ``sh -c``, without its leading comment.

    Args:
        package: the caller's ``__package__``.
        name: the file name.
        fragments: shell code that precedes the file, such as shared functions.
        arguments: the named arguments that the leading comment lists. Each is assigned to a shell variable.
    """
    content = get_data(package or "", name)
    if content is None:
        raise FileNotFoundError(f"{name} is not in the package {package}")
    lines = (f"{line}\n" for line in content.decode().splitlines())  # This also drops Windows line endings.
    body = dropwhile(lambda line: line.startswith(("#", "\n")), lines)
    assignments = (f"{variable}={shlex.quote(str(value))}\n" for variable, value in arguments.items())
    return "".join((*assignments, *(fragment.rstrip("\n") + "\n" for fragment in fragments), *body))
