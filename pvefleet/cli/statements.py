"""Refuse a placeholder that was pasted in place of the operator's statement, or ask for the statement on a terminal.

Only the options of a new command are checked. A statement in a run journal is used as it was recorded.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.statements import is_placeholder, replaces_bmc, with_prefix, without_prefix


@dataclass(frozen=True, slots=True)
class _Pasted:
    """A placeholder in the value of an option.

    Attributes:
        option: the option's name.
        value: its whole value, such as ``pve03=HOW``.
        prefix: the part of the value before the placeholder, such as ``pve03=``.
        wanted: what the operator must write, as a clause that begins with "why" or "how".
    """

    option: str
    value: str
    prefix: str
    wanted: str

    @property
    def error(self) -> UsageError:
        placeholder = without_prefix(self.value.removeprefix(self.prefix))
        return UsageError(
            f"{placeholder!r} in --{self.option} is a placeholder, not your statement; no changes were made",
            hint=f"repeat the command, and replace {placeholder!r} with a few words on {self.wanted}",
        )


def _pasted_placeholders(options: Mapping[str, Any]) -> Iterator[_Pasted]:
    # An emergency shutdown ignores --accept, and must never fail because of an option that it does not use.
    for value in () if options.get("emergency") else options.get("accept") or ():
        key, _, reason = value.partition("=")
        if is_placeholder(reason):
            yield _Pasted("accept", value, f"{key}=", f"why you accept the risk {key}")
    # The --off of an HA rule is a flag.
    for value in options["off"] if isinstance(options.get("off"), list | tuple) else ():
        node, _, how = value.partition("=")
        if is_placeholder(how):
            yield _Pasted("off", value, f"{node}=", f"how you know that {node} is powered off")
    if is_placeholder(reason := options.get("reason") or ""):
        yield _Pasted("reason", reason, "", "how you know that the node is powered off")


def refuse_placeholders(options: Mapping[str, Any]) -> None:
    """Raise UsageError if a statement in the *options* of a task is a placeholder."""
    for pasted in _pasted_placeholders(options):
        raise pasted.error


def ask_for_statements(options: dict[str, Any]) -> None:
    """Replace each placeholder in *options* with the operator's answer. Raise UsageError if there is no answer."""
    for pasted in list(_pasted_placeholders(options)):
        from pvefleet.cli.views.prompt import ask_text

        answer = ask_text(f"State {pasted.wanted} (Enter cancels): ")
        if not answer or is_placeholder(answer):
            raise pasted.error
        answer = with_prefix(answer) if replaces_bmc(pasted.value.removeprefix(pasted.prefix)) else answer
        stated, given = pasted.prefix + answer, options[pasted.option]
        if isinstance(given, str):
            options[pasted.option] = stated
        else:
            options[pasted.option] = [stated if value == pasted.value else value for value in given]
        # Advice repeats the command line, and must not ask for the statement again.
        tokens = {pasted.value: stated, f"--{pasted.option}={pasted.value}": f"--{pasted.option}={stated}"}
        sys.argv[1:] = [tokens.get(token, token) for token in sys.argv[1:]]
