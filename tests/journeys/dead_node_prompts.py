"""A dead node whose rescue is typed on a terminal, with an exact list of the expected questions."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.evidence import ProbeSign
from tests.journeys.dead_node import DeadNode

FAILOVER = "pvefleet guest.failover pve03"
IS_OFF, HOW, POWER_OFF = "Is pve03 powered off?", "How do you know?", "Power off pve03 through its BMC now?"
ACCEPT = "Type 'pve03, accept data loss'"
STATED = {IS_OFF: "y", HOW: "plug pulled", ACCEPT: "pve03, accept data loss"}


class Site(DeadNode):
    answers_ping = False

    def type(self, command, answers=None):
        """Run a command that must ask exactly the questions in *answers*. Return its exit code and its text."""
        pending = dict(answers or {})

        def answer(lines):
            question = next(iter(pending), None)
            assert question, "\n".join(lines)
            assert lines[-1].startswith(question), "\n".join(lines)
            reply = pending.pop(question)
            return reply() if callable(reply) else reply

        code, lines = self.on_terminal(command, answer)
        assert not pending, "\n".join(lines)
        self.last_line = lines[-1].strip()
        return code, " ".join(" ".join(lines).split())

    def _probe(self, entry, facts):
        observations = super()._probe(entry, facts)
        if not self.answers_ping:
            return observations
        probe = next(iter(observations.probed["pve01"].results))
        return replace(observations, signs=(replace(probe, sign=ProbeSign.ALIVE),))

    def hang(self):
        """Let the node run on without corosync and SSH."""
        self.model["pve03"].corosync = "frozen"
