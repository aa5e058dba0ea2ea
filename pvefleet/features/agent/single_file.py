"""Build pvefleet.pyz: the wheel's contents and the libraries that a node needs, in one file for the node's python3.

The build is reproducible: the output does not depend on the time, the user or the directory.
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
from pvefleet.transport.paths import project_root

LIBRARIES = (
    "attrs",
    "cattrs",
    "invoke",
    "jc",
    "jinja2",
    "markdown-it-py",
    "markupsafe",
    "mdurl",
    "platformdirs",
    "pyyaml",
    "rich",
    "tomlkit",
    "typing-extensions",
    "urllib3",
)
"""The libraries used on a node, without compiled parts. The rich and jc modules in use need no further library."""
EARLIEST = 315532800
"""1980, the earliest time that a ZIP file can store."""
_EXCLUDED = ("pvefleet/_bundled/lab/", "pvefleet/_bundled/tests/")
"""Parts of the wheel whose dependencies are not available on a node."""
_ENTRY_POINT = "pvefleet/_bundled/setup/on_node.py"
_HEAD = b'#!/usr/bin/python3 -IS\n"This file is truncated: copy pvefleet.pyz again.\n'
"""Selects the node's own interpreter, and ignores installed packages and environment variables.

Python treats a truncated archive as a script, and prints the first invalid line, which is the message above.
"""


def build(wheel: Mapping[str, bytes], timestamp: int = EARLIEST) -> bytes:
    """Build the single file from the files of a *wheel*. *timestamp* is their timestamp in seconds since the epoch."""
    files = {"__main__.py": wheel[_ENTRY_POINT], **dict(_product(wheel)), **dict(_libraries())}
    out = io.BytesIO()
    out.write(_HEAD)
    with zipfile.ZipFile(out, "w") as archive:
        for name in sorted(files):
            entry = zipfile.ZipInfo(name, time.gmtime(timestamp)[:6])
            entry.create_system, entry.external_attr = 3, 0o100644 << 16
            archive.writestr(entry, files[name], zipfile.ZIP_DEFLATED, 9)
    return out.getvalue()


def build_from_running_program() -> bytes:
    """Return the running pvefleet as a single file: itself, or built from the checkout or the installed package."""
    root = project_root()
    if root.is_file():
        return read(root)
    if root.name == "_bundled":
        files = [file for file in distribution("pvefleet").files or () if file.suffix != ".pyc"]
        return build({str(file): file.read_binary() for file in files if file.parts[0].startswith("pvefleet")})
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory, "pvefleet.pyz")
        argv = [sys.executable, str(root / "setup/bundle.py"), str(output)]
        built = subprocess.run(argv, capture_output=True, text=True, check=False)
        if built.returncode:
            reason = built.stderr.strip().rpartition("\n")[2] or f"exit status {built.returncode}"
            raise UsageError(f"cannot build pvefleet.pyz for the nodes: {reason}", hint="pass a built file with --file")
        return output.read_bytes()


def read(file: Path) -> bytes:
    """Return the content of an existing single file. Raise UsageError if it is invalid or truncated."""
    try:
        data = file.read_bytes()
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            if _ENTRY_POINT in archive.namelist() and data.startswith(b"#!") and archive.testzip() is None:
                return data
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from error
    except (zipfile.BadZipFile, zlib.error, EOFError):
        pass
    raise UsageError(f"{file} is truncated or is not a pvefleet.pyz", hint="copy the file again, or omit --file")


def _product(wheel: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for name, data in wheel.items():
        if name.startswith("pvefleet/") and not name.startswith(_EXCLUDED):
            yield name, data
        elif name.endswith("/licenses/LICENSE"):
            yield "licenses/pvefleet", data


def _libraries() -> Iterator[tuple[str, bytes]]:
    """Yield the modules of the locally installed libraries, and their licenses."""
    for library in LIBRARIES:
        for file in distribution(library).files or ():
            if file.suffix == ".py":
                yield str(file), file.read_binary()
        yield f"licenses/{library}", license_text(library)


def license_text(library: str) -> bytes:
    """Return all license files of an installed library."""
    metadata = sorted(file for file in distribution(library).files or () if file.parts[0].endswith(".dist-info"))
    return b"\n".join(file.read_binary() for file in metadata if file.name.upper().startswith("LICEN"))
