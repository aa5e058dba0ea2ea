"""Commands whose node saves or inserts the comment of an HA resource, rule, group or replication job. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.core.comments import EXISTING, CommentAction, CommentOwner
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import BASE

_PROGRAM = ("python3", "-ISB", "-", "/etc/pve", f"{BASE}/lease")


def with_comments(command: Command, action: CommentAction, owner: CommentOwner, names: Sequence[str]) -> Command:
    """Return *command* preceded by *action* for the objects *names*, if there are any."""
    if not names:
        return command
    return replace(
        command,
        argv=(*_PROGRAM, action, owner, ",".join(names), "--", *command.argv),
        stdin=python_program("pvefleet.core.node_runtime.comments").encode(),
        public_stdin=True,
        note=command.shown,
    )


def with_comment_change(
    command: Command, owner: CommentOwner, name: str, before: str | None, after: str | None
) -> Command:
    """Return *command*, which changes a comment from *before* to *after*. None means that the object does not exist."""
    if before == after or EXISTING not in (before, after):
        return command
    return with_comments(command, CommentAction.SAVE if before == EXISTING else CommentAction.RESTORE, owner, (name,))


def native_argv(command: Command) -> tuple[str, ...]:
    """Return the arguments of *command* without those that :func:`with_comments` has added."""
    is_wrapped = command.argv[: len(_PROGRAM)] == _PROGRAM
    return command.argv[command.argv.index("--") + 1 :] if is_wrapped else command.argv
