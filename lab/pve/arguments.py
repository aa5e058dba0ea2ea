"""Parse the subset of PVE's command line syntax that the lab needs: positionals, `--key value` and `--key=value`."""

from __future__ import annotations

from .cfs import CommandError


def split(argv: list[str]) -> tuple[list[str], dict[str, str]]:
    """Split *argv* into positional arguments and options. An option without a value gets the value "1"."""
    args: list[str] = []
    options: dict[str, str] = {}
    rest = list(argv)
    while rest:
        arg = rest.pop(0)
        if not arg.startswith("-") or arg == "-":
            args.append(arg)
            continue
        key, separator, value = arg.lstrip("-").partition("=")
        if not separator:
            value = rest.pop(0) if rest and not rest[0].startswith("--") else "1"
        options[key] = value
    return args, options


def check_count(args: list[str], usage: str, *, least: int, most: int | None = None) -> None:
    """Check the number of positional arguments.

    Raises:
        CommandError: there are too few or too many. The message has PVE's text and the command's usage line.
    """
    if len(args) < least:
        raise CommandError(f"400 not enough arguments\n{usage}")
    if len(args) > (least if most is None else most):
        raise CommandError(f"400 too many arguments\n{usage}")


def vmid(text: str, usage: str) -> int:
    """Parse a VMID.

    Raises:
        CommandError: *text* is not a valid VMID.
    """
    if not text.isdigit() or text.startswith("0") or not 3 <= len(text) <= 9:
        problem = "type check ('integer') failed" if not text.isdigit() else "value must have a minimum value of 100"
        raise CommandError(f"400 Parameter verification failed.\nvmid: {problem} - got '{text}'\n{usage}")
    return int(text)
