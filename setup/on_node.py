"""The ``__main__.py`` of pvefleet.pyz. This file must be readable by a Python that is too old for the rest."""

import os
import sys
from pathlib import Path


def main() -> None:
    """Add the archive to ``sys.path`` and run the command line."""
    if sys.version_info < (3, 11):  # noqa: UP036
        os.write(2, f"error: pvefleet requires Python 3.11 or newer, but this is {sys.version.split()[0]}\n".encode())
        sys.exit(2)
    # Import from a copy in memory: modules load lazily, and the file may be replaced or its USB stick removed.
    file = Path(__file__).parent.absolute()
    if hasattr(os, "memfd_create") and Path("/proc/self/fd").is_dir():  # Other systems can still read recordings.
        content, file = file.read_bytes(), Path(f"/proc/self/fd/{os.memfd_create('pvefleet.pyz')}")
        file.write_bytes(content)
    sys.path[:1] = [str(file / "pvefleet/_bundled"), str(file)]
    # The archive has no compiled modules. Invoke looks for this one, which would load all of PyYAML for every command.
    sys.modules["yaml._yaml"] = None  # type: ignore[assignment]
    from pvefleet.__main__ import main_on_node

    main_on_node()


if __name__ == "__main__":
    main()
