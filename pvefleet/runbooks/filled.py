"""A runbook filled in for one cluster: what is shown, printed and run, and what the journal of a run keeps."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.runbooks.runbook import WITHIN


@dataclass(frozen=True, slots=True)
class NativeCommand:
    """A line of shell for root.

    Attributes:
        node: where, by its name in hosts.toml.
        prompt: that node's own name.
        line: what is typed.
    """

    node: str
    prompt: str
    line: str

    def __str__(self) -> str:
        return f"{self.prompt}# {self.line}"


@dataclass(frozen=True, slots=True)
class Condition:
    """What may hold.

    Attributes:
        words: a clause that says it.
        test: changes nothing, and exits with 0 where it holds.
    """

    words: str
    test: NativeCommand


@dataclass(frozen=True, slots=True)
class FilledStep:
    """One step. Its texts are Markdown.

    Attributes:
        id: its number, from 1.
        title: what it does.
        prose: its paragraphs.
        follows: id of the step that has to have been done, or else this one is skipped; empty for none.
        when: it is skipped unless all of these hold.
        before: the run stops unless these hold.
        ask: a question; the answer no skips it.
        human: what a person has to do, who also types the native commands.
        ours: command lines of this tool, without its name; they stand for the native ones.
        native: what is typed without this tool; it runs them where there is none of its own.
        after: it is done once these hold.
        within: seconds for each native command, and until those hold.
        lab: what stands in for a person in a rehearsal.
    """

    id: str
    title: str
    prose: tuple[str, ...] = ()
    follows: str = ""
    when: tuple[Condition, ...] = ()
    before: tuple[Condition, ...] = ()
    ask: str = ""
    human: str = ""
    ours: tuple[tuple[str, ...], ...] = ()
    native: tuple[NativeCommand, ...] = ()
    after: tuple[Condition, ...] = ()
    within: float = WITHIN
    lab: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Setting:
    """A parameter.

    Attributes:
        name: as ``--set`` has it.
        about: what it is.
        value: empty where nothing says it: then its name in capitals stands in the steps.
    """

    name: str
    about: str
    value: str


@dataclass(frozen=True, slots=True)
class Filled:
    """A runbook for one cluster.

    Attributes:
        name: what an operator types.
        language: ``en`` or ``fr``.
        title: what it is about.
        when: when to use it.
        touches: what it can cost, and whom.
        takes: how long it usually takes.
        intro: its first paragraphs.
        settings: its parameters.
        steps: those that this cluster needs.
        then: the command that usually follows it; empty for none.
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
