"""The entry point on a lab node: `main.py init` runs PID 1, and `main.py TOOL ARGS...` runs an emulated command.

Run it as `python3 -I -S -B main.py ...`. Only the requested tool's module is imported.
"""

import sys

LIB = "/usr/lib/pvelab"


def main() -> int:
    """Run the tool that the first argument names. Its module has the same name, with `_` instead of `-`."""
    sys.path.insert(0, LIB)
    tool = sys.argv[1].replace("-", "_")
    module = __import__(f"lab.pve.{tool}", fromlist=["main"])
    result: int = module.main(sys.argv[2:])
    return result


if __name__ == "__main__":
    sys.exit(main())
