"""Printed commands that delete something. Such a command needs the same proof as a step that deletes."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import NextStep, native_step
from pvefleet.model.verdict import Verdict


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

    def step(self, text: str, *, situation: str = "") -> NextStep:
        """Return the step *text* that deletes, or else the step that inspects. Both begin with the *situation*."""
        prefix = f"{situation}; " if situation else ""
        if command := self.proven_command:
            return native_step(f"{prefix}{text}", command, node=self.node)
        doubt = f"{prefix}do not delete it yet" if prefix else "Do not delete it yet"
        return native_step(f"{doubt}, because {self.proof.why}. Check on {self.node}", self.inspection, node=self.node)
