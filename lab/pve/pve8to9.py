"""`pve8to9`: the check for quorum, one warning, and the summary."""

from __future__ import annotations

from . import cfs

_GREEN, _YELLOW, _RED = "32", "33", "1;31"


def main(_argv: list[str]) -> int:
    """Print the checklist. The exit code is 0 even if a check fails, and the output is coloured even in a file."""
    quorate = cfs.is_quorate()
    if quorate:
        _print("PASS: Cluster Filesystem is quorate.", _GREEN)
    else:
        _print("FAIL: Cluster Filesystem readonly, lost quorum?!", _RED)
    # A cluster in use always has a warning, for example about running guests.
    _print("WARN: running guest(s) detected - consider migrating or stopping them.", _YELLOW)
    print("\n= SUMMARY =\n\nTOTAL:    2")
    _print(f"PASSED:   {int(quorate)}", _GREEN)
    print("SKIPPED:  0")
    _print("WARNINGS: 1", _YELLOW)
    _print(f"FAILURES: {int(not quorate)}", "" if quorate else _RED)
    return 0


def _print(line: str, colour: str) -> None:
    """Print a line. As in the real tool, the colour is reset after the newline, at the start of the next line."""
    print(f"\x1b[{colour}m{line}\n\x1b[0m" if colour else f"{line}\n", end="")
