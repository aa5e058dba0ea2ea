"""Read a block of commands as operators type it: with shell prompts, continuation lines and comments."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.features.runbooks.runbook import Piece, RunbookError

_HOST = r"(?P<host>(?:\{\{.*?\}\}|[\w.-])+)"
_TAGS = r"(?P<tags>\s*(?:\{%(?:(?!%\}).)*%\}\s*)*)"
_NODE_PROMPTS = (
    re.compile(rf"{_TAGS}(?:root@)?{_HOST}(?::(?P<directory>[~/][^\s#]*))? ?# +(?=\S)"),
    re.compile(rf"{_TAGS}\[root@{_HOST} (?P<directory>[^\s\]]+)\]# +(?=\S)"),
)
_WORKSTATION_PROMPT = re.compile(rf"{_TAGS}(?:\S+@\S+ ?)?[$%] +(?=(?:pvefleet|fab) )")
_PVEFLEET = re.compile(rf"{_TAGS}(?:pvefleet|fab) ")
_CONTINUES = re.compile(r"(?<!\\)(?:\\\\)*\\$|(?:&&|\|)\s*$")
_HOME = ("~", "/root")
_PROGRAMS = (
    r"(?:pvefleet|fab) [a-z]+\.[a-z]|(?:qm|pct|pve(?:cm|sr|sm|sh|ceph|node|um)|ha-manager|corosync-[a-z]+|systemctl"
    r"|journalctl|zfs|zpool|ceph|rbd|apt|apt-get|vzdump|qmrestore|ifreload) [a-z-]|(?:rm|mv|cp|touch) [-/]"
    r"|(?:reboot|poweroff)$"
)
_WITHOUT_NODE = re.compile(rf"\s*# (?:{_PROGRAMS})")
_IN_PROSE = re.compile(rf"`?(?:[$#] )?(?:{_PROGRAMS})")


def block_kind(content: str) -> str:
    """Return ``pvefleet`` or ``native`` according to the first command in a block, or empty if that does not tell."""
    for line in content.splitlines():
        if _node_prompt(line):
            return "native"
        if _PVEFLEET.match(line) or _WORKSTATION_PROMPT.match(line):
            return "pvefleet"
    return ""


def normalized(file: str, block: Piece) -> Piece:
    """Return *block* with one command per line, plain prompts and unchanged line numbers.

    Lines are joined before the template is rendered, so that a value is quoted for the whole command.
    """
    lines: list[str] = []
    open_at: int | None = None
    for number, line in enumerate(block.text.split("\n")):
        if open_at is not None and line.strip() and not (block_kind(line) or line.lstrip().startswith(("#", "{%"))):
            start, rest = lines[open_at], line.removeprefix("> ")
            separator = " " if rest[:1].isspace() or start.endswith((" \\", "&", "|", " ")) else ""
            lines[open_at] = start.removesuffix("\\").rstrip() + separator + rest.lstrip()
            lines.append("")
        else:
            open_at = number
            lines.append(with_plain_prompt(file, line, block.line + number))
        if not _CONTINUES.search(lines[open_at]) or lines[open_at].lstrip().startswith("#"):
            open_at = None
    return Piece("\n".join(lines), block.line)


def with_plain_prompt(file: str, line: str, number: int) -> str:
    """Return a command line with the prompt ``NODE#``, or without a prompt if it is for the workstation."""
    if prompt := _node_prompt(line):
        if prompt["directory"] not in (None, *_HOME):
            message = f"commands run in root's home directory; write: NODE# cd {prompt['directory']} && COMMAND"
            raise RunbookError(file, number, message)
        return f"{prompt['tags']}{prompt['host']}# {line[prompt.end() :]}"
    prompt = _WORKSTATION_PROMPT.match(line)
    return prompt["tags"] + line[prompt.end() :] if prompt else line


def commented_commands(block: Piece) -> Iterator[int]:
    """Yield the line of each comment that looks like a command behind a bare root prompt."""
    return (number for number, line in enumerate(block.text.split("\n"), block.line) if _WITHOUT_NODE.match(line))


def looks_like_command(line: str) -> bool:
    """Check whether a line of prose consists of a command, rather than mentioning one in a sentence."""
    is_code = line.startswith("`") and line.endswith("`") and line.count("`") == 2
    prompt = _node_prompt(line.strip("`"))
    if prompt and " #" not in prompt[0]:
        return is_code or not line.startswith("`")
    return bool(_IN_PROSE.match(line)) and (is_code or line.startswith("$ "))


def _node_prompt(line: str) -> re.Match[str] | None:
    prompts = (prompt for pattern in _NODE_PROMPTS if (prompt := pattern.match(line)))
    # "reboot # now" is a command with a comment.
    return next(
        (prompt for prompt in prompts if prompt["directory"] or " #" not in prompt[0][len(prompt["tags"]) :]), None
    )
