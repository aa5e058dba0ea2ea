"""Parameter validation with the rules and error messages of the Proxmox VE schemas."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from lab.pve.cfs import CommandError

from .files import Files

STATES = ("started", "stopped", "enabled", "disabled", "ignored")
_SID = re.compile(r"(vm|ct):([1-9][0-9]*)")
_RULE = re.compile(r"[a-z][a-z0-9_-]+", re.IGNORECASE)


def parameter_error(key: str, reason: str, usage: str) -> CommandError:
    """Return the verification error for one parameter."""
    return CommandError(f"400 Parameter verification failed.\n{key}: {reason}\n{usage}")


def format_error(key: str, reason: str, usage: str) -> CommandError:
    """Return the error for a parameter with an invalid format. Perl ends this message with an extra newline."""
    return parameter_error(key, f"invalid format - {reason}\n", usage)


def sid(text: str, files: Files, usage: str) -> str:
    """Return a guest's service ID, looking up the guest type if *text* is only a VMID.

    Raises:
        CommandError: the text is not a service ID, or no guest has that VMID.
    """
    if _SID.fullmatch(text):
        return text
    if not re.fullmatch("[1-9][0-9]*", text):
        raise format_error("sid", "value does not look like a valid ha resource id", usage)
    owner = files.owner(text)
    if owner is None:
        raise CommandError(f"unable to detect SID from VMID - VM/CT {text} does not exist")
    return f"{'vm' if owner[1] == 'qemu' else 'ct'}:{text}"


def check_choice(key: str, value: str, choices: Sequence[str], usage: str) -> None:
    """Reject a value that is not one of the choices."""
    if value not in choices:
        reason = f"value '{value}' does not have a value in the enumeration '{', '.join(choices)}'"
        raise parameter_error(key, reason, usage)


def check_rule_id(text: str, usage: str) -> None:
    """Reject an invalid rule or group name."""
    if not _RULE.fullmatch(text):
        raise format_error("rule", f"invalid configuration ID '{text}'", usage)


def check_known_options(options: Mapping[str, str], names: Sequence[str], usage: str) -> None:
    """Reject options that the command does not support."""
    for name in options:
        if name not in names:
            raise CommandError(f"Unknown option: {name}\n400 unable to parse option\n{usage}")


def normalize_booleans(options: dict[str, str], names: Sequence[str], usage: str) -> None:
    """Normalize the named boolean options to "0" or "1" in place, and reject other values."""
    booleans = {"1": "1", "on": "1", "yes": "1", "true": "1", "0": "0", "off": "0", "no": "0", "false": "0"}
    for name in names:
        if name in options:
            value = booleans.get(options[name].lower())
            if value is None:
                raise parameter_error(name, f"type check ('boolean') failed - got '{options[name]}'", usage)
            options[name] = value


def check_integers(options: Mapping[str, str], names: Sequence[str], usage: str) -> None:
    """Reject the named options if they are not non-negative integers."""
    for name in names:
        if name in options and not options[name].isdigit():
            raise parameter_error(name, f"type check ('integer') failed - got '{options[name]}'", usage)


def check_digest(options: dict[str, str], files: Files, name: str) -> None:
    """Remove `--digest` from the options, and reject the change if the file no longer has that digest."""
    digest = options.pop("digest", None)
    if digest is not None and digest != files.digest(name):
        raise CommandError("detected modified configuration - file changed by other user? Try again.")


def pop_deleted_keys(options: dict[str, str]) -> list[str]:
    """Remove `--delete` from the options, and return the names that it lists."""
    text = options.pop("delete", "")
    return [name for name in re.split(r"[,; ]+", text) if name]
