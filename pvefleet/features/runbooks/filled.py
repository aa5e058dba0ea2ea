"""A runbook filled in for one cluster. This form is shown, printed and run, and is stored in the run journal."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field

from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks.runbook import DEFAULT_STEP_TIMEOUT

PROGRAMS = ("fab", "pvefleet")


@dataclass(frozen=True, slots=True)
class NativeCommand:
    """A shell command that runs as root on a node.

    Attributes:
        node: the node's name in hosts.toml.
        prompt: the node's Proxmox VE name, which is shown in the prompt.
        line: the command line.
    """

    node: str
    prompt: str
    line: str

    def __str__(self) -> str:
        return f"{self.prompt}# {self.line}"


@dataclass(frozen=True, slots=True)
class Check:
    """A command that a person can type, and the result to look for. With no result given, the command must succeed.

    In an expected text, a space stands for any amount of space, and … for any text on the same line.

    Attributes:
        command: the command line.
        shows: groups of alternatives. The output must contain one text of each group.
        lacks: texts that the output must not contain.
        is_silent: the command must print nothing.
        note: a result that needs a sentence, in Markdown.
    """

    command: str
    shows: tuple[tuple[str, ...], ...] = ()
    lacks: tuple[str, ...] = ()
    is_silent: bool = False
    note: str = ""


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition and the command that tests it.

    Attributes:
        words: a clause that describes the condition.
        test: a read-only command that exits with 0 if the condition is met.
        checks: how a person tests the condition on the same node. If there are none, the person types *test*.
        question: a name and its subjects, which a run puts to the model instead of running *test*; empty for none.
    """

    words: str
    test: NativeCommand
    checks: tuple[Check, ...] = ()
    question: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class FilledStep:
    """One step of a runbook. Its texts are Markdown.

    Attributes:
        id: the step's number, starting at 1.
        title: the step's title.
        prose: the paragraphs that explain the step.
        follows: the id of a step that must have been done, otherwise this step is skipped; empty for none.
        when: the step is skipped unless all of these conditions are met.
        before: the run stops unless all of these conditions are met.
        ask: a question for the operator; the answer no skips the step.
        human: a manual action. The operator then also types the native commands.
        pvefleet: pvefleet command lines, without the program name. They replace the native commands.
        native: the commands to type without pvefleet. pvefleet runs them if the step has no pvefleet commands.
        after: the step is done once these conditions are met.
        within: the timeout in seconds for each native command, and for the conditions after the step.
        lab: the lines that simulate the manual action in a rehearsal.
        expect: what the operator should see.
        otherwise: what to do if a check or a command fails.
        premise: the fault that the step relies on. If a condition is not met, the runbook no longer applies.
        ends_premise: the step's own action may end the fault, so the premise is tested only until the step has acted.
    """

    id: str
    title: str
    prose: tuple[str, ...] = ()
    follows: str = ""
    when: tuple[Condition, ...] = ()
    before: tuple[Condition, ...] = ()
    ask: str = ""
    human: str = ""
    pvefleet: tuple[tuple[str, ...], ...] = field(default=(), metadata=stored_as("ours"))
    native: tuple[NativeCommand, ...] = ()
    after: tuple[Condition, ...] = ()
    within: float = DEFAULT_STEP_TIMEOUT
    lab: tuple[str, ...] = ()
    expect: str = ""
    otherwise: str = ""
    premise: tuple[Condition, ...] = ()
    ends_premise: bool = False

    @property
    def conditions(self) -> tuple[Condition, ...]:
        """All conditions of the step."""
        return (*self.when, *self.premise, *self.before, *self.after)

    @property
    def further_premise(self) -> tuple[Condition, ...]:
        """The conditions of the premise that are not among the step's ``when`` and ``before`` conditions."""
        return tuple(condition for condition in self.premise if condition not in (*self.when, *self.before))


def split_cluster_option(arguments: tuple[str, ...]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split a pvefleet command line into a leading ``-H @CLUSTER``, if any, and the task with its arguments."""
    has_option = len(arguments) > 2 and arguments[0] == "-H" and arguments[1].startswith("@")
    return (arguments[:2], arguments[2:]) if has_option else ((), arguments)


@dataclass(frozen=True, slots=True)
class Setting:
    """A parameter and its value.

    Attributes:
        name: the name for ``--set``.
        about: the parameter's description.
        value: empty if unknown; the steps then show the name in capitals as a placeholder.
    """

    name: str
    about: str
    value: str


@dataclass(frozen=True, slots=True)
class FilledRunbook:
    """A runbook filled in for one cluster.

    Attributes:
        name: the runbook's name on the command line.
        language: ``en`` or ``fr``.
        title: the runbook's title.
        when: when to use the runbook.
        touches: the possible impact, and what is affected.
        takes: the typical duration.
        intro: the introductory paragraphs.
        settings: the parameters and their values.
        steps: the steps that apply to this cluster.
        then: the command that usually follows the runbook; empty for none.
        prerequisites: what the operator needs before starting.
    """

    name: str
    language: str
    title: str
    when: str
    touches: str
    takes: str
    intro: tuple[str, ...]
    settings: tuple[Setting, ...]
    steps: tuple[FilledStep, ...]
    then: str = ""
    prerequisites: tuple[str, ...] = ()

    @property
    def next_command(self) -> str:
        """The command *then*, as a call if it runs pvefleet."""
        program = next((name for name in (PROGRAM, *PROGRAMS) if self.then.startswith(f"{name} ")), "")
        return TaskCall("", *shlex.split(self.then.removeprefix(program))) if program else self.then
