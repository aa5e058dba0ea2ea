"""Find Proxmox VE's commands in shell text, and compare their subcommands and option names with a release."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

RELEASES = {"8.4": "8.4.0", "9.0": "9.0.3", "9.1": "9.1.1", "9.2": "9.2.11"}
"""The version of pve-manager that represents each release of the table."""
_TABLE = Path(__file__).with_name("used_commands.txt")
_PROGRAMS = "ha-manager|pct|pveceph|pvecm|pvenode|pvesh|pvesm|pvesr|pveum|qm|qmrestore|vzdump"
_CALL = re.compile(rf"(?<![\w./@=-])(?=((?:{_PROGRAMS}) (?:\$\([^()]*\)|[^;|&()`\n])*))")
_HAS_SUBCOMMAND = re.compile(r"qmrestore |vzdump |\S+ (?!qemu-server |lxc |crm-command \$)[a-z][\w-]*( |$)")
"""Scripts also get a program's name as an argument, followed by a VMID or by the directory of its guests."""
_COMMENT = re.compile(r"^\s*#.*", re.MULTILINE)
_PVESH_OPTIONS = {"human-readable", "noborder", "noheader", "noproxy", "output-format", "quiet"}


@cache
def _options_by_command(release: str) -> dict[str, set[str]]:
    table: dict[str, set[str]] = {}
    for line in filter(None, _COMMENT.sub("", _TABLE.read_text()).splitlines()):
        command, _, options = line.partition(":")
        for name in _names_in_release([command], release):
            table[name] = _names_in_release(options.split(), release)
    return table


def _names_in_release(entries: list[str], release: str) -> set[str]:
    return {name for name, _, since in (entry.partition("@") for entry in entries) if since <= release}


def native_calls(text: str) -> Iterator[str]:
    """Yield the calls in *text*, also those in nested scripts. A subcommand in a variable cannot be checked."""
    for call in _CALL.findall(_COMMENT.sub("", text).replace("\\\n", " ")):
        words = re.sub(r"['\"]", "", re.sub(r"\$\([^()]*\)", "$value", call)).partition(" -- ")[0].split()
        if _HAS_SUBCOMMAND.match(line := " ".join(words)):
            yield line


@cache
def syntax_error(call: str, release: str) -> str:
    """Return the part of *call* that the table does not list for *release*, or an empty string."""
    words = call.split()
    options = _api_options(words, release) if words[0] == "pvesh" else _cli_options(words, release)
    if options is None:
        return f"{_TABLE.name} lacks the command"
    names = (match[1] for word in words if (match := re.match(r"--?([a-z][\w-]*)", word)))
    unknown = [name for name in names if options.isdisjoint((name, re.sub(r"[0-9]+$", "[n]", name)))]
    return f"{_TABLE.name} lacks the option {unknown[0]}" if unknown else ""


def _cli_options(words: list[str], release: str) -> set[str] | None:
    table = _options_by_command(release)
    return next((table[name] for count in (4, 3, 2, 1) if (name := " ".join(words[:count])) in table), None)


def _api_options(words: list[str], release: str) -> set[str] | None:
    # A literal component precedes a placeholder in the sorted table.
    for command, options in _options_by_command(release).items():
        if re.fullmatch(re.sub(r"\{.*?\}", "[^/]+", command), " ".join(words[:3])):
            return options | _PVESH_OPTIONS
    return None
