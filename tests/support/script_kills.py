"""Kill a script on a node between two of its commands, either alone or together with the whole node."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.stage import Stage

_SHELL = """\
#!/bin/sh
# All other nodes use the normal shell.
case $STAGE_NODE in "{node}") ;; *) exec /bin/sh "$@" ;; esac
depth=outer
[ "$1" != -c ] || depth=inner
DEPTH=$depth BASH_ENV={directory}/trap exec bash "$@"
"""
_TRAP = """\
before_each() {{
  if [ "$DEPTH" = outer ]; then
    [ -e {directory}/dead ] || return 0
    rm {directory}/dead
    kill -9 $$ "$BASHPID"
  fi
  # The commands of a pipeline run this concurrently. Each appends a character, and only one of them kills the script.
  printf x >>{directory}/count
  read -r count <{directory}/count || :
  [ {at} -gt 0 ] && [ "${{#count}}" -ge {at} ] && mkdir {directory}/ended 2>/dev/null || return 0
  {mark}
  kill -9 $$ "$BASHPID"
}}
set -T
trap before_each DEBUG
"""


def write_kill_trap(directory: Path, *, at: int, mark: str = ":") -> Path:
    """Write a BASH_ENV file that kills a script once, immediately before one of its commands.

    Args:
        directory: the directory to create for the files.
        at: the number of the command, from 1. With 0, the commands are only counted.
        mark: a shell command to run immediately before the kill.

    Returns:
        The counter file, which gets one character per command.
    """
    directory.mkdir()
    (directory / "count").touch()
    (directory / "trap").write_text(_TRAP.format(directory=directory, at=at, mark=mark))
    return directory / "count"


def kill_script(stage: Stage, node: str, *, at: int = 0, whole: bool = False) -> Path:
    """Kill the script of a step on a node once, immediately before one of its commands.

    Args:
        stage: the in-memory cluster.
        node: the name of the node.
        at: the number of the command, from 1. With 0, the commands are only counted.
        whole: also kill the enclosing script, as a power loss would. Otherwise, the enclosing script continues.

    Returns:
        The counter file, which gets one character per command.
    """
    directory = stage.root / "cut"
    count = write_kill_trap(directory, at=at, mark=f": >{directory}/dead" if whole else ":")
    shell = directory / "sh"
    shell.write_text(_SHELL.format(directory=directory, node=stage.root / "nodes" / node))
    shell.chmod(0o755)
    stage.sh = str(shell)
    return count
