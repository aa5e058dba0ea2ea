"""Validate the options of ``ha.add`` and ``ha.set`` and build their procedures."""

from __future__ import annotations

from pvefleet.core.errors import UsageError
from pvefleet.core.perl_text import read_back
from pvefleet.features.ha.manage_resources import AddGuests, SetGuests
from pvefleet.features.ha.resource_steps import DISABLED, IGNORED, STARTED, STOPPED

_STATES = (STARTED, STOPPED, DISABLED, IGNORED)
_YES_OR_NO = {"yes": "1", "no": "0", "1": "1", "0": "0"}
_MAX_TRIES = 10


def add_resources(guests: str, *, state: str, **options: str | None) -> AddGuests:
    """Return the procedure that adds guests to HA."""
    return AddGuests(guests, _validated_state(state), _validated_options(options))


def set_resources(guests: str, *, state: str, **options: str | None) -> SetGuests:
    """Return the procedure that changes the settings of HA resources."""
    chosen = _validated_options(options)
    if not state and not chosen:
        hint = "pass --state, --failback, --max-restart, --max-relocate or --comment"
        raise UsageError("no change to the HA resources was specified", hint=hint)
    return SetGuests(guests, _validated_state(state), chosen)


def _validated_state(state: str) -> str:
    if state and state not in _STATES:
        raise UsageError(f"--state must be {', '.join(_STATES[:-1])} or {_STATES[-1]}, not {state!r}")
    return state


def _validated_options(options: dict[str, str | None]) -> tuple[tuple[str, str], ...]:
    """Validate the options that were given, and convert them to the form that ``ha-manager`` expects."""
    given = {name: value for name, value in options.items() if value is not None}
    if "failback" in given:
        if given["failback"] not in _YES_OR_NO:
            raise UsageError(f"--failback must be yes or no, not {given['failback']!r}")
        given["failback"] = _YES_OR_NO[given["failback"]]
    for name in ("max_restart", "max_relocate"):
        if name in given and not (given[name].isascii() and given[name].isdigit() and int(given[name]) <= _MAX_TRIES):
            option = f"--{name.replace('_', '-')}"
            raise UsageError(f"{option} must be a number from 0 to {_MAX_TRIES}, not {given[name]!r}")
    if not given.get("comment", "").isprintable():
        raise UsageError("--comment must be a single line of printable text")
    if "comment" in given:
        given["comment"] = given["comment"].strip()
        require_readable_comment(given["comment"])
    return tuple(sorted(given.items()))


def require_readable_comment(comment: str) -> None:
    """Refuse a comment of a resource or group that would be read back as another text, and so could not be verified."""
    if (other_text := read_back(comment)) != comment:
        raise UsageError(
            f"--comment {comment!r} cannot be verified, because Proxmox VE stores it like {other_text!r}",
            hint="check that your terminal uses UTF-8, or change the comment",
        )
