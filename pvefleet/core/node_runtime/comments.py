"""Run a native command on a node, after saving or inserting a comment. Only the standard library may be imported.

The comments are saved in /etc/pve, so that every node can undo the change later.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from itertools import pairwise
from pathlib import Path
from urllib.parse import unquote

from pvefleet.core.comments import EXISTING, SAVED_COMMENTS, SUSPENSION_MARKER, CommentAction, CommentOwner
from pvefleet.core.perl_text import decode_file, escape_rule_comment

KEPT_RUNS = 100
"""The number of runs whose comments are kept. The nodes keep the journals of as many runs."""
_FILES = {
    CommentOwner.RESOURCE: "ha/resources.cfg",
    CommentOwner.RULE: "ha/rules.cfg",
    CommentOwner.GROUP: "ha/groups.cfg",
    CommentOwner.JOB: "replication.cfg",
}
_HEADING = re.compile(r"([a-z][a-z0-9-]*):[ \t]*(\S+)[ \t]*")
_COMMENT = re.compile(r"[ \t]+comment[ \t]+(.*\S)[ \t]*")
_OPTION = "--comment="


def current_comment(etc_pve: Path, owner: CommentOwner, name: str) -> str:
    """Return the decoded comment of an object; empty if it has none or does not exist."""
    try:
        content = (etc_pve / _FILES[owner]).read_bytes()
    except FileNotFoundError:
        return ""
    is_escaped = owner in (CommentOwner.RULE, CommentOwner.JOB)
    text = content.decode(errors="replace") if is_escaped else decode_file(content)
    section = ""
    for line in text.split("\n"):
        if heading := _HEADING.fullmatch(line):
            section = f"{heading[1]}:{heading[2]}" if owner is CommentOwner.RESOURCE else heading[2]
        elif section == name and (comment := _COMMENT.fullmatch(line)):
            return unquote(comment[1]) if is_escaped else comment[1]
    return ""


def prepare(
    etc_pve: Path, run: str, action: CommentAction, owner: CommentOwner, name: str, argv: list[str]
) -> list[str]:
    """Carry out *action* for the object *name*, and return the command to run."""
    saved = etc_pve / SAVED_COMMENTS / run / f"{owner}-{name}"
    comment = current_comment(etc_pve, owner, name)
    if action is CommentAction.SAVE:
        # After an earlier attempt, the object may already have the new comment.
        if comment and not _sets_comment(argv, _as_argument(owner, comment)):
            _save(saved, comment)
        return argv
    if action is CommentAction.KEEP:
        marker = SUSPENSION_MARKER.fullmatch(comment)
        return _insert(argv, _as_argument(owner, marker[3] if marker else comment))
    try:
        return _insert(argv, _as_argument(owner, saved.read_bytes().decode().removesuffix("\n")))
    except FileNotFoundError:
        # The run has not touched this object's comment.
        return [argument for argument in argv if argument != _OPTION + EXISTING]


def _as_argument(owner: CommentOwner, comment: str) -> str:
    return escape_rule_comment(comment) if owner is CommentOwner.RULE else comment


def _sets_comment(argv: list[str], comment: str) -> bool:
    return _OPTION + comment in argv or ("--comment", comment) in pairwise(argv)


def _save(file: Path, comment: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(f"{comment}\n".encode())
    for old_run in sorted(file.parent.parent.iterdir())[:-KEPT_RUNS]:
        if old_run != file.parent:
            shutil.rmtree(old_run, ignore_errors=True)


def _insert(argv: list[str], comment: str) -> list[str]:
    """Return *argv* with *comment* instead of the placeholder. If that leaves no text, the option is deleted."""
    argv = [argument.replace(EXISTING, comment).rstrip() if EXISTING in argument else argument for argument in argv]
    if _OPTION not in argv:
        return argv
    argv.remove(_OPTION)
    if "--delete" not in argv:
        return [*argv, "--delete", "comment"]
    argv[argv.index("--delete") + 1] += ",comment"
    return argv


def main(etc_pve: str, lease: str, action: str, owner: str, names: str, _separator: str, *command: str) -> None:
    """Prepare *command* for each of the comma-separated *names*, and replace this process with it."""
    argv = list(command)
    try:
        # A command runs only while its run holds the lease.
        run = Path(lease).read_bytes().split()[0].decode()
        for name in names.split(","):
            argv = prepare(Path(etc_pve), run, CommentAction(action), CommentOwner(owner), name, argv)
    except OSError as error:
        sys.exit(f"cannot {action} the comment of {owner} {names}: {error}")
    os.execvp(argv[0], argv)


if __name__ == "__main__":
    main(*sys.argv[1:])
