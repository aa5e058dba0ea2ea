"""The object that fails, in the terms that the search for suspects needs."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class ObjectKind(StrEnum):
    """The kinds of object that can fail. Each has its own files, packages and verbose probe."""

    VM = "vm"
    CONTAINER = "container"
    STORAGE = "storage"
    SERVICE = "service"
    LOGIN = "login"
    NETWORK = "network"
    NODE = "node"


@dataclass(frozen=True, slots=True)
class Failure:
    """An object that fails.

    Attributes:
        name: the VMID, or the name of the storage or unit; empty for the other kinds.
        nodes: where the object fails. A login has its source and its target.
        errors: the native error messages. An item that they name is the first suspect.
        uses: the names of what the object depends on, such as the storages and bridges of a guest.
        first_failed_at: the first failure by the clock of its node; 0 if it is unknown. Later changes are no suspects.
        reason: the first specific error of the object's probe. Findings with the same reason on a node are merged.
        is_lasting: no cause is known, and a repetition of the failed command would show nothing new.
        last_failed_at: the last failure; 0 if it is unknown, or if the object is tested with each poll.
        has_cause: the cause was observed, so only a change that names the object can add anything.
    """

    kind: ObjectKind
    name: str
    nodes: tuple[str, ...]
    errors: tuple[str, ...] = ()
    uses: tuple[str, ...] = ()
    first_failed_at: float = 0.0
    reason: str = ""
    is_lasting: bool = False
    last_failed_at: float = 0.0
    has_cause: bool = False
