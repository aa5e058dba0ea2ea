"""How pvefleet.pyz begins, as its ``__main__.py``. A Python that is too old for the rest can read this."""

import os
import sys
from pathlib import Path


def main() -> None:
    """Find what is in the file, and run the command line."""
    if sys.version_info < (3, 11):  # noqa: UP036
        os.write(2, f"error: pvefleet requires Python 3.11 or newer, but this is {sys.version.split()[0]}\n".encode())
        sys.exit(2)
    # Modules are loaded when they are needed: by then the file may have been replaced, or its USB stick pulled.
    held = os.memfd_create("pvefleet.pyz")
    file = Path(f"/proc/self/fd/{held}")
    file.write_bytes(Path(__file__).parent.read_bytes())
    sys.path[:1] = [str(file / "pvefleet/_bundled"), str(file)]
    from pvefleet.__main__ import main_on_node

    main_on_node()


if __name__ == "__main__":
    main()
