"""Printed commands that delete something. Such a command needs the same proof as a step that deletes."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.verdict import Verdict
from pvefleet.core.advice import NextStep, native_step


@dataclass(frozen=True, slots=True)
class Deletion:
    """A native command that deletes an object. No report prints such a command in any other way.

    Attributes:
        node: the node on which both commands run.
        command: deletes the object.
        inspection: shows the object or what refers to it, and changes nothing.
        proof: met only if complete listings show that nothing needs the object. An unread source never meets it.
    """

    node: str
    command: str
    inspection: str
    proof: Verdict

    @property
    def proven_command(self) -> str:
        """The deleting command, or an empty string if the proof is incomplete."""
        return self.command if self.proof.met else ""

    def step(self, text: str, *, condition: str = "") -> NextStep:
        """Return the step that deletes, with its *text* and *condition*, or else the step that inspects."""
        if command := self.proven_command:
            return native_step(text, command, node=self.node, condition=condition)
        text = f"Do not delete anything yet: {self.proof.why}. Check on {self.node}"
        return native_step(text, self.inspection, node=self.node)
