"""Filters that remove options and arguments from the logs and the statuses of Proxmox VE tasks, on the node.

A task quotes the whole command line of a program that has failed. That of ``kvm`` has the guest's ``args``.
"""

from __future__ import annotations

import re
import shlex

_PROGRAMS = (
    "set -o pipefail|ssh|zfs|zpool|btrfs|rbd|(lv|vg|pv)(s|create|change|extend|remove|rename)|qemu-img|tar|umount"
    "|systemctl|pvesm|pvesr|pvecm|ha-manager|lxc-[a-z]+"
)
"""Proxmox VE passes only names, paths and numbers to these programs."""
_HOOK = (
    "[^ ']+ ([0-9]+ )?(job|backup|log|pre|post)-(init|start|stop|end|abort|restart)( (stop|suspend|snapshot) [0-9]+)?'"
)
"""A hook script that has no arguments besides its phase, the backup mode and the VMID."""
_COMMANDS = f"(/[a-z/]*/)?({_PROGRAMS}) |{_HOOK}"
_KVM_OPTIONS = "device|blockdev|netdev|cpu|machine"
"""The options of QEMU that an error may quote with their value."""

OPTIONS_FOLLOW = "update (VM|CT) [0-9]+:|starting new backup job:"
"""Matches, in sed and in Python, the text after which a task lists the options that it was given."""

# sed has no lookahead. The byte 1 marks the text that is allowed, so that the next expression does not match it.
_ARGUMENTS = (
    rf"s#command '({_COMMANDS})#command \x01'\1#g;"
    r"s#(command '[^ ']+) .*' failed#\1 <redacted>' failed#;"
    rf"s#kvm: -(({_KVM_OPTIONS}) )#kvm: \x01-\1#;"
    r"s#(kvm: --?[a-z_-]+) .*: #\1 <redacted>: #;"
    r"s#\x01##g"
)
WITHOUT_ARGUMENTS = f"LC_ALL=C sed -E -e {shlex.quote(_ARGUMENTS)}"
"""A shell command that cuts the arguments of failed programs. It reads standard input, or the files that follow it."""
WITHOUT_OPTIONS = "LC_ALL=C sed -E -e " + shlex.quote(rf"s#({OPTIONS_FOLLOW}) .*#\1 <redacted>#;{_ARGUMENTS}")
"""Like :data:`WITHOUT_ARGUMENTS`, and also cuts the options of a configuration change or a backup."""


def without_options(line: str) -> str:
    """Return one line as :data:`WITHOUT_OPTIONS` prints it."""
    line = re.sub(rf"({OPTIONS_FOLLOW}) .*", r"\1 <redacted>", line)
    line = re.sub(rf"(command '(?!{_COMMANDS})[^ ']+) .*' failed", r"\1 <redacted>' failed", line)
    return re.sub(rf"(kvm: (?!-({_KVM_OPTIONS}) )--?[a-z_-]+) .*: ", r"\1 <redacted>: ", line)
