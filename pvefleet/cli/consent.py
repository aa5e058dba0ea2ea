"""Obtain consent to a plan from an option or a prompt, or refuse the change.

``--yes`` and ``--confirm`` do not require that the plan can be shown, so a timer whose output is discarded can use
them. A prompt uses the same terminal as the plan. If that terminal is gone, no answer arrives and nothing is changed.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.confirmation import same_confirmation
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.findings.catalogue import CATALOGUE, kind_by_code
from pvefleet.core.formatting import in_parentheses
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.lanes import Lane, actions_of
from pvefleet.engine.procedure import Secrets
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.engine.run_context import RunContext
from pvefleet.transport.environment import Environment

_ATTEMPTS = 3


@dataclass(frozen=True, slots=True)
class SecretSource:
    """Supplies secrets by name, from one of *sources*, a prompt, or a line of standard input."""

    environment: Environment
    sources: Secrets = field(default_factory=dict)
    _cache: dict[str, bytes] = field(default_factory=dict, repr=False)

    def __call__(self, name: str) -> bytes:
        """Return the secret *name*, including its line ending. Raise Refused if it is missing."""
        source = None if name in self._cache else self.sources.get(name)
        if callable(source):
            self._cache[name] = source(self.environment.interactive)
        elif source is not None:
            try:
                self._cache[name] = Path(source).read_bytes()
            except OSError as error:
                hint = "run the command on the workstation that has this file" if error.filename else ""
                raise Refused(f"cannot read {name} from {source}: {error.strerror}", hint=hint) from error
        if name not in self._cache:
            from pvefleet.cli.views.prompt import ask_secret, read_secret

            text = ask_secret(f"{name}: ") if self.environment.interactive else read_secret()
            if not text:
                raise Refused(
                    f"required input is missing: {name}",
                    hint="type it at the prompt, or pass it as one line on standard input",
                )
            self._cache[name] = f"{text}\n".encode(errors="surrogateescape")
        return self._cache[name]


def collect_secrets(context: RunContext, lanes: Sequence[Lane]) -> None:
    """Ask for all secrets that the commands of *lanes* need, so that no prompt appears during the run."""
    for name in dict.fromkeys(
        command.stdin_prompt for step in actions_of(lanes) for command in step.act if command.stdin_prompt
    ):
        context.read_secret(name)


def parse_accepts(values: Sequence[str]) -> tuple[Accept, ...]:
    """Parse the values of ``--accept``. Raise UsageError for an incomplete value or an unknown code."""
    return tuple(_parse_accept(value) for value in values)


def _parse_accept(value: str) -> Accept:
    key, _, reason = value.partition("=")
    code, _, subject = key.strip().partition(":")
    if not reason.strip():
        raise UsageError(
            f"--accept {value} lacks a reason",
            hint="add an equals sign and your reason to the option; the reason is recorded in the run journal",
        )
    if code not in CATALOGUE:
        raise UsageError(f"unknown finding code {code} in --accept", hint="--plan shows the codes that apply")
    if kind_by_code(code).per_subject and not subject.strip():
        raise UsageError(
            f"--accept {code} requires a subject, because each case must be accepted separately: "
            f"{kind_by_code(code).name}",
            hint=f"write {code}:SUBJECT in place of {code}, and repeat the option for each subject that --plan lists",
        )
    return Accept(code, subject.strip(), reason.strip())


def require_consent(question: str, *, yes: bool, environment: Environment) -> None:
    """Raise Refused unless the operator agrees. *question* is a y/N question that names the change."""
    if yes:
        return
    if not environment.interactive:
        raise Refused(
            "cannot ask for confirmation without a terminal; no changes were made",
            hint="add --yes to proceed, or --plan to only show the plan",
        )
    from pvefleet.cli.views.prompt import ask_yes

    if not ask_yes(question):
        raise Refused("canceled at the prompt; no changes were made")


def confirm_plan(
    report: PlanReport,
    *,
    yes: bool,
    confirm: str,
    environment: Environment,
    alternatives: Sequence[str] = (),
    is_withheld: bool = False,
) -> str:
    """Return the plan's confirmation text, if it has one, once the operator agrees. ``--yes`` never replaces it.

    If the plan *is_withheld*, as with ``--json``, it is shown before an error that names its confirmation text.
    """
    confirmation = report.confirmation
    purpose = f"{report.summary}{in_parentheses(report.cluster)}"
    if not confirmation:
        require_consent(f"{purpose[:1].upper()}{purpose[1:]}?", yes=yes, environment=environment)
        return ""
    try:
        return require_confirmation_text(
            confirmation, purpose, confirm=confirm, environment=environment, alternatives=alternatives
        )
    except Refused:
        if is_withheld:
            present_plan(report, view_of)
        raise


def require_confirmation_text(
    expected_text: str, purpose: str, *, confirm: str, environment: Environment, alternatives: Sequence[str] = ()
) -> str:
    """Return *expected_text* once the operator has typed it or one of *alternatives*, on the terminal or as
    ``--confirm``.

    Spacing and letter case are ignored. *purpose* completes "Confirmation is required to ...".
    """

    def matches(typed: str) -> bool:
        return any(same_confirmation(typed, text) for text in (expected_text, *alternatives))

    if confirm:
        if matches(confirm):
            return expected_text
        raise Refused(
            f"--confirm {confirm!r} does not match the confirmation text {expected_text!r}; no changes were made"
        )
    if not environment.interactive:
        raise Refused(
            "cannot ask for the confirmation text without a terminal; no changes were made",
            hint=f"review the plan, then add --confirm {shlex.quote(expected_text)}",
        )
    from pvefleet.cli.views.prompt import ask_confirmation

    for attempt in range(_ATTEMPTS):
        typed = ask_confirmation(expected_text, purpose, attempts_left=_ATTEMPTS - attempt if attempt else None)
        if not typed:
            raise Refused("canceled at the prompt; no changes were made")
        if matches(typed):
            return expected_text
    raise Refused(f"{typed!r} does not match the confirmation text {expected_text!r}; no changes were made")
