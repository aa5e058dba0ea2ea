"""What is known about a failed step besides its reason: the native error, the suspects, and whether it is new."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class StepFailure:
    """The evidence about a step that has acted without success. It is stored in the run journal.

    Attributes:
        step: the step's id.
        object: what has failed: ``vm``, ``container``, ``storage``, ``service``, ``login`` or ``node``.
        name: the VMID, or the name of the storage or unit; empty for a login or a node.
        nodes: where the object has failed; empty if the step names no node.
        unreachable: the *nodes* that did not respond after the failure.
        repeated: the step has failed before, in this run, in an earlier run, or according to the task log.
        error: the first specific error of the native command or of *probe*; empty if there is none.
        probe: the read-only native command that has printed *error* on *probe_node*; empty if the step itself has.
        suspects: the changes and differences that may be the cause, each followed by its changed lines. Empty if
            there are none, or if the cause is known.
        unread: why the suspects are unknown or incomplete; empty if they were read.
        output: the last lines of the native command.
    """

    step: str
    object: str = "node"
    name: str = ""
    nodes: tuple[str, ...] = ()
    unreachable: tuple[str, ...] = ()
    repeated: bool = False
    error: str = ""
    probe: str = ""
    probe_node: str = ""
    suspects: tuple[str, ...] = ()
    unread: str = ""
    output: tuple[str, ...] = ()
