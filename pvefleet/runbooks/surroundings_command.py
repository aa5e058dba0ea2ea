"""What a runbook is followed in: real nodes, a person at a terminal, and our commands as processes of their own."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.app.change import ChangeOptions
from pvefleet.app.own_commands import OwnCommands
from pvefleet.cluster.run import RunEvent, RunState
from pvefleet.core import failure_words
from pvefleet.core.errors import ExitCode, NodeError, Refused, Unreachable
from pvefleet.core.node import Node
from pvefleet.engine.acceptance import SLOW_SOURCE_CODES
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.drive import Phase
from pvefleet.engine.guard import LANGUAGE
from pvefleet.engine.journal import TAKEN, awaiting, state
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.run_context import RunContext
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import run_view
from pvefleet.runbooks.filled import Condition, Filled, FilledStep
from pvefleet.runbooks.following import Outcome, Unmet
from pvefleet.runbooks.plain_text import plain
from pvefleet.runbooks.view import command_line

_TEST_SECONDS = 30.0
_PAUSE = 1.0
_NO_ANSWER = 124
"""From this exit status on a test was stopped, or not found: that is no answer."""
_WELL = (ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL)
"""The last two speak of the cluster, not of the command."""
_NOT_BEGUN = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.NO_NODE_READ)


def first_unmet(site: RunContext, conditions: Sequence[Condition], heard: set[str] | None = None) -> Unmet | None:
    """Look once, on all of their nodes side by side. Those that answer are added to *heard*."""

    def test(node: Node) -> Unmet | None:
        for one in (one for one in conditions if one.test.node == node.name):
            result = node.run(("/bin/sh", "-c", LANGUAGE + one.test.line), timeout=_TEST_SECONDS)
            if result.exit >= _NO_ANSWER:
                why = failure_words.last_words(result.error_text.splitlines()) or f"exit {result.exit}"
                return Unmet(plain(one.words), why)
            if result.exit:
                return Unmet(plain(one.words))
        return None

    nodes = [site.nodes[name] for name in dict.fromkeys(one.test.node for one in conditions)]
    found = []
    for outcome in site.on_nodes(test, nodes, _TEST_SECONDS * len(conditions)) if nodes else ():
        if outcome.error:
            words = next(plain(one.words) for one in conditions if one.test.node == outcome.node)
            found.append(Unmet(words, outcome.error.message))
        else:
            found += [outcome.value] if outcome.value else []
            if heard is not None:
                heard.add(outcome.node)
    return min(found, key=lambda one: bool(one.unseen), default=None)


@dataclass
class AtWork:
    """The surroundings of one attempt. *others* are the runs that were known when it began."""

    fleet: Fleet
    commands: OwnCommands
    logbook: Logbook
    filled: Filled
    options: ChangeOptions
    others: Sequence[KnownRun]
    _shown: FilledStep | None = None

    @property
    def who(self) -> str:
        """Who answers."""
        return self.logbook.site.owner

    @property
    def pause_asked(self) -> bool:
        """Has somebody asked the run to stop?"""
        return self.logbook.pause_asked

    def tell(self, event: str, step: FilledStep | None = None, **said: Any) -> None:
        """Show what happens."""
        about: dict[str, Any] = {"step": step.id, "title": plain(step.title), "number": int(step.id)} if step else {}
        at, count = self.fleet.environment.timestamp(), len(self.filled.steps)
        details = RunEvent(event, self.logbook.header.id, at, count=count, **about, **said)
        run_view.tell(details, self.options.as_json, introduced=step is self._shown)

    def note(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Journal something, and show it."""
        entry = self.logbook.note(step.id, phase, why)
        if phase != Phase.RESULT:
            self.tell("step", step, phase=str(phase), why=entry.reason)

    def show(self, step: FilledStep) -> None:
        """Tell the operator what comes now."""
        self._shown = step
        run_view.show(step, self.filled)

    def unmet(self, step: FilledStep, conditions: Sequence[Condition], seconds: float) -> Unmet | None:
        """Return the first that does not hold, after so many seconds at the latest; None as soon as all do."""
        time, told, heard = self.fleet.environment, "", set[str]()
        end = time.monotonic() + seconds
        while (found := first_unmet(self.logbook.site, conditions, heard)) and time.monotonic() < end:
            if told != (told := found.why if found.unseen else f"until {found.words}"):
                self.tell("waiting", step, why=told, left=end - time.monotonic())
            time.pause(max(_PAUSE, self.fleet.policy.poll_seconds))
        self.logbook.silent -= heard
        return found

    def decide(self, question: str) -> bool | None:
        """Return a person's answer; None where there is none. ``--yes`` decides nothing."""
        return run_view.decide(question, self.filled.language) if self.fleet.environment.interactive else None

    def tick(self, step: FilledStep) -> bool:  # noqa: ARG002
        """Does a person say that it is done?"""
        return self.fleet.environment.interactive and run_view.tick(self.filled.language)

    def agreed(self, step: FilledStep) -> bool:
        """May its native commands be run?"""
        asked = self.fleet.environment.interactive and not self.options.yes
        return run_view.agreed(step, self.filled.language) if asked else self.options.yes

    def give(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        """Run the command with that number, of ours or else a native one."""
        return self._ours(step, number, confirm) if step.ours else self._native(step, number)

    def _native(self, step: FilledStep, number: int) -> Outcome:
        command = step.native[number]
        run_view.typed(str(command))
        try:
            status, said = self.logbook.run(command.node, command.line, name=f"{step.id}-{number}", seconds=step.within)
        except (Refused, Unreachable) as error:
            return Outcome(Phase.REFUSED, error.message)
        except NodeError as error:
            # The last one may take the connection along. Then the cluster has to show that the step is done.
            proven = step.after and number == len(step.native) - 1
            unknown = f"the outcome of the command is unknown: {error.message}"
            return Outcome(Phase.DONE) if proven else Outcome(Phase.STUCK, unknown)
        run_view.printed(said)
        if status:
            why = "timed out" if status == _NO_ANSWER else failure_words.reason(said) or "failed"
            return Outcome(Phase.STUCK, f"{command}: {why} (exit {status})")
        return Outcome(Phase.DONE)

    def _ours(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        words, begun = step.ours[number], self._begun_by(step)
        task = words[0]
        done = sum(one.header.procedure == task and state(one.entries) is RunState.DONE for one in begun)
        if done > sum(one[0] == task for one in step.ours[:number]):
            # It has come to its end without whoever had given it.
            return Outcome(Phase.DONE)
        if left := next((one.header.id for one in begun if not one.closed), ""):
            words, self.others = ("run.resume", left), [one for one in self.others if one.header.id != left]
        takes = self.commands.read(words)
        more = ["--yes"] if self.options.yes and "yes" in takes and not takes["yes"] else []
        more += [f"--confirm={confirm}"] if confirm and "confirm" in takes and not takes["confirm"] else []
        slow_sources = [text for text in self.options.accept if text.startswith(SLOW_SOURCE_CODES)]
        accepts = [f"--accept={text}" for text in slow_sources if "accept" in takes and words[0] == task]
        words = (words[0], *accepts, *words[1:])
        run_view.typed(command_line(words))
        code = self.commands.run(self.fleet, (words[0], *more, *words[1:]))
        if code == ExitCode.INTERRUPTED:
            raise KeyboardInterrupt
        if code in _WELL:
            return Outcome(Phase.DONE)
        if code == ExitCode.REFUSED and {"plan", "confirm"} <= takes.keys() and not self.fleet.environment.interactive:
            plan = self.commands.ask(self.fleet, (words[0], "--plan", *words[1:]))
            if plan.get("exit_code") == ExitCode.OK and (text := plan.get("confirmation")) not in (None, "", confirm):
                return Outcome(Phase.PAUSED, awaiting(str(text)))
        phase = Phase.REFUSED if code in _NOT_BEGUN else Phase.STUCK
        return Outcome(phase, f"{command_line(words)} failed with exit code {code}")

    def _begun_by(self, step: FilledStep) -> list[KnownRun]:
        """Return the changes that earlier attempts at a step have begun: on their machines, while it was under way."""
        found, owner, since = list[KnownRun](), "", ""
        for entry in self.logbook.entries:
            over = entry.phase == TAKEN or (entry.step == step.id and entry.phase not in (Phase.INTENT, Phase.RESULT))
            if since and over:
                theirs = (one for one in self.others if not one.of_runbook and one.header.owner == owner)
                found += [one for one in theirs if since <= one.header.started <= entry.at and one not in found]
                since = ""
            if entry.phase == TAKEN:
                owner = entry.owner
            elif (entry.step, entry.phase) == (step.id, Phase.INTENT):
                since = entry.at
        return found
