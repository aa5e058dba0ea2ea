"""pvefleet.pyz: the tree of the wheel with the libraries that a node needs, in one file for its python3.

The same files give the same bytes: nothing of the hour, the user or the folder gets into them.
"""

from __future__ import annotations

import io
import subprocess
import sys
import tempfile
import time
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from importlib.metadata import distribution
from pathlib import Path

from pvefleet.core.errors import UsageError
from pvefleet.fleet.places import project_root

LIBRARIES = ("invoke", "jc", "jinja2", "markdown-it-py", "markupsafe", "mdurl", "platformdirs", "rich")
"""What is loaded on a node, without what is compiled. Of rich and jc that is no module that needs another library."""
_PACKAGES = {"markdown-it-py": "markdown_it"}
EARLIEST = 315532800
"""1980, where ZIP's time begins."""
_LEFT_OUT = ("pvefleet/_bundled/lab/", "pvefleet/_bundled/tests/")
"""Parts of the wheel that need more than a node has."""
_START = "pvefleet/_bundled/setup/on_node.py"
_START_0_2 = "pvefleet/_beside/setup/on_node.py"
"""The entry point in a file of release 0.2.0, which ``--file`` still accepts."""
_HEAD = b'#!/usr/bin/python3 -IS\n"This file is truncated: copy pvefleet.pyz again.\n'
"""The node's own interpreter, whatever somebody has installed for it or set in the environment.

Python takes a file that lacks its end for a script, and shows the first line that is no Python.
"""


def build(wheel: Mapping[str, bytes], when: int = EARLIEST) -> bytes:
    """Return the file for the files of a wheel; *when* they were made is in seconds since the epoch."""
    files = {"__main__.py": wheel[_START], **dict(_product(wheel)), **dict(_libraries())}
    out = io.BytesIO()
    out.write(_HEAD)
    with zipfile.ZipFile(out, "w") as archive:
        for name in sorted(files):
            entry = zipfile.ZipInfo(name, time.gmtime(when)[:6])
            entry.create_system, entry.external_attr = 3, 0o100644 << 16
            archive.writestr(entry, files[name], zipfile.ZIP_DEFLATED, 9)
    return out.getvalue()


def ours() -> bytes:
    """Return the file of the pvefleet that runs: itself, or made of the checkout or of the installed package."""
    root = project_root()
    if root.is_file():
        return read(root)
    if root.name == "_bundled":
        files = [one for one in distribution("pvefleet").files or () if one.suffix != ".pyc"]
        return build({str(one): one.read_binary() for one in files if one.parts[0].startswith("pvefleet")})
    with tempfile.TemporaryDirectory() as folder:
        made = Path(folder, "pvefleet.pyz")
        argv = [sys.executable, str(root / "setup/bundle.py"), str(made)]
        built = subprocess.run(argv, capture_output=True, text=True, check=False)
        if built.returncode:
            reason = built.stderr.strip().rpartition("\n")[2] or f"exit status {built.returncode}"
            raise UsageError(f"cannot build pvefleet.pyz for the nodes: {reason}", hint="pass a built file with --file")
        return made.read_bytes()


def read(file: Path) -> bytes:
    """Return a file that was made before; raise UsageError where it is none, or not whole."""
    try:
        data = file.read_bytes()
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            has_entry_point = not {_START, _START_0_2}.isdisjoint(archive.namelist())
            if has_entry_point and data.startswith(b"#!") and archive.testzip() is None:
                return data
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from error
    except (zipfile.BadZipFile, zlib.error, EOFError):
        pass
    raise UsageError(f"{file} is truncated or is not a pvefleet.pyz", hint="copy the file again, or omit --file")


def _product(wheel: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for name, data in wheel.items():
        if name.startswith("pvefleet/") and not name.startswith(_LEFT_OUT):
            yield name, data
        elif name.endswith("/licenses/LICENSE"):
            yield "licenses/pvefleet", data


def _libraries() -> Iterator[tuple[str, bytes]]:
    """Yield the modules of the libraries, as they are installed here, and their licences."""
    for library in LIBRARIES:
        for file in distribution(library).files or ():
            if file.suffix == ".py" and file.parts[0] == _PACKAGES.get(library, library):
                yield str(file), file.read_binary()
            elif file.parts[0].endswith(".dist-info") and file.name.upper().startswith("LICEN"):
                yield f"licenses/{library}", file.read_binary()
