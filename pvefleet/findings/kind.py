"""One kind of finding: its code, what it means, what to do."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.program import with_program_name

_SEVERITY = {"E": Severity.CRITICAL, "W": Severity.WARNING, "I": Severity.INFO}
_PLACEHOLDER = re.compile(r"\{([a-z]+)\}")
_COMMAND = re.compile(r"`([^`]+)`")

Named = str | int | Sequence[str]
"""What stands in the place of a placeholder: a word of a command line, or several."""


class Kind(str):
    """One kind of finding. As a text it is its code, ``AREA-S-NNNN``; S is E (critical), W (warning) or I (info).

    Attributes:
        name: what it is, in a few words.
        meaning: what it means for the cluster.
        fix: what to do next, ending in a command to paste. Each command is enclosed in backticks, as in Markdown.
            ``{subject}`` is the finding's subject; other placeholders are keyword arguments of :meth:`finding`.
        acceptable: may an operator take the risk by name?
        singly: is it taken for one subject at a time? What is lost for good is not agreed to in one word for all.
    """

    name: str
    meaning: str
    fix: str
    acceptable: bool
    singly: bool

    def __new__(
        cls, code: str, name: str, meaning: str, fix: str, *, acceptable: bool = False, singly: bool = False
    ) -> Kind:
        """Return the kind with this code."""
        kind = super().__new__(cls, code)
        kind.name, kind.meaning, kind.fix, kind.acceptable, kind.singly = name, meaning, fix, acceptable, singly
        return kind

    @property
    def code(self) -> str:
        """The code alone."""
        return str(self)

    @property
    def severity(self) -> Severity:
        """The severity that the code's letter states."""
        return _SEVERITY[self.split("-")[1]]

    @property
    def usual_fix(self) -> str:
        """The fix without a cluster's names: ``{subject}`` becomes SUBJECT."""
        return _filled(_plain(self.fix), {})

    @property
    def usual_commands(self) -> tuple[str, ...]:
        """The commands in :attr:`usual_fix`."""
        return _commands(self.fix, {})

    @property
    def markdown_fix(self) -> str:
        """The fix for the manual, with commands as code and the program called pvefleet."""
        return _filled(self.fix, {})

    def finding(
        self,
        subject: str,
        message: str,
        evidence: Sequence[str] = (),
        *,
        fix: str = "",
        affected: Iterable[object] = (),
        **names: Named,
    ) -> Finding:
        """Return a finding of this kind.

        Args:
            subject: what it is about.
            message: one sentence for the operator, without a trailing full stop.
            evidence: what was seen, and where.
            fix: in the place of the kind's own, where what was seen asks for something else; with placeholders as well.
            affected: the VMIDs or systemd units that the finding covers.
            names: what the placeholders of the fix stand for, beside ``{subject}``.
        """
        values = {name: _pasted(value) for name, value in {"subject": subject, **names}.items()}
        template = fix or self.fix
        text, commands = _filled(_plain(template), values), _commands(template, values)
        covered = tuple(map(str, affected))
        return Finding(
            self.code, self.severity, subject, message, tuple(evidence), text, self.acceptable, commands, covered
        )

    def retold(self, text: str, fix: str) -> str:
        """Return *text*, the kind's fix in another language, with the names that a finding's *fix* has.

        What is no fix of the kind's own stays as it is.
        """
        names: list[str] = []
        pattern = ""
        for at, part in enumerate(_PLACEHOLDER.split(_plain(self.fix))):
            if at % 2 == 0:
                pattern += re.escape(part)
            elif part in names:
                pattern += f"(?P={part})"
            else:
                names.append(part)
                pattern += f"(?P<{part}>.*?)"
        found = re.fullmatch(pattern, fix, re.DOTALL)
        return _filled(_plain(text), found.groupdict()) if found else fix


def _plain(template: str) -> str:
    """Return a fix template without backticks, and with the name that the program was started with."""
    return _COMMAND.sub(r"\1", with_program_name(template))


def _commands(template: str, names: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(_filled(command, names) for command in _COMMAND.findall(with_program_name(template)))


def _filled(text: str, names: Mapping[str, str]) -> str:
    """Return *text* with *names* in the place of its placeholders; one that has none is a word in capitals."""
    return _PLACEHOLDER.sub(lambda found: names.get(found[1], found[1].upper()), text)


def _pasted(value: Named) -> str:
    """Return what a fix has, which is for pasting: quoted where a shell would not take it as it is."""
    if isinstance(value, str | int):
        return shlex.quote(str(value)) if value != "" else ""
    return " ".join(map(shlex.quote, value))
