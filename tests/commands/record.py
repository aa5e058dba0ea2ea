"""What the tests that cover all commands need to know about one command."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Any

from tests.support.in_memory.stage import Stage


@dataclass(frozen=True)
class Verifies:
    """The run moves, stops or starts the guest *vmid*, and must fail if that guest ends in the wrong state.

    Attributes:
        stopped: the guest is stopped before the run.
        procedure: replaces the scenario's procedure, if its options affect no guest.
        stage: replaces the scenario's cluster.
    """

    vmid: int
    stopped: bool = False
    procedure: Any = None
    stage: Callable[[Path], Stage] | None = None


@dataclass(frozen=True)
class Change:
    """The scenario for one procedure.

    The journals of each release are written from these scenarios, and every later version resumes them on the same
    clusters. Never change the *stage* or *typed* of a released procedure. The options, accepted risks and interrupted
    step of an old run are read from its stored journal.

    Attributes:
        procedure: the procedure with its options.
        stage: builds the in-memory cluster in a directory.
        at: the prefix of the ID of the step that has started to act when the process is killed.
        typed: the secret that the operator enters for one of the procedure's commands.
        guests: the guest whose final state the run verifies, or the reason why the procedure verifies none.
        native_calls: the run's native commands that leave something behind when they fail, such as a lock.
    """

    procedure: Any
    stage: Callable[[Path], Stage]
    at: str
    typed: str = ""
    guests: Verifies | str = ""
    native_calls: tuple[str, ...] = ()


class Coverage(Enum):
    """How the installation profiles cover a command that needs no command lines in its record."""

    REPORT = auto()
    """Without arguments, the command exits with 0 on every profile."""
    OWN_TEST = auto()
    """The command needs preparation, and has its own test on each profile."""
    NOT_PLANNED = auto()
    """The command reads no node, or has no plan and needs a terminal, the agent, a run or its own lab."""


@dataclass(frozen=True)
class Command:
    """The record of one task.

    Attributes:
        bare_exit: the exit code without arguments while no node is reachable. It is 1 if an argument is missing.
        profiles: the command lines to plan on each installation profile, each with the reason for its refusal by
            profile. LAST stands for the last node, and FOLDER for the test's directory.
        needs_lab: those lines run on a lab, as they are, because the command runs its own programs on the nodes.
        changes: one scenario for each procedure that the task declares.
    """

    name: str
    _: KW_ONLY
    bare_exit: int
    profiles: Mapping[str, Mapping[str, str]] | Coverage
    needs_lab: bool = False
    changes: tuple[Change, ...] = ()


ALONE = {"standalone": "this command needs a cluster, but pve01 is a standalone host"}
CLONE = {"two nodes": "is a linked clone of base-900-disk-0"}


def in_clusters(reason: str) -> dict[str, str]:
    """Return a refusal on every profile except the standalone host."""
    return dict.fromkeys(("two nodes", "nfs", "ceph"), reason)


def everywhere(reason: str) -> dict[str, str]:
    """Return a refusal on every profile."""
    return {"standalone": reason} | in_clusters(reason)
