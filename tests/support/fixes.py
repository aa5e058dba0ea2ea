"""Validate the fix of a finding: it must end in a command that pvefleet or a node accepts when it is pasted."""

from __future__ import annotations

import re
import shlex

from invoke.exceptions import ParseError

from fabfile import ns
from pvefleet.core.advice import NextStep, NextStepKind, fix_parts
from pvefleet.core.finding import Finding
from pvefleet.core.statements import REASON
from tests.support.command_line_parser import parse_command_line

_PROGRAMS = frozenset(
    "apt cat ceph chmod chronyc corosync corosync-cfgtool corosync-qnetd-tool cp df dmidecode dpkg echo grep "  # noqa: SIM905 - a table
    "ethtool lsblk "
    "ethtool pve-firewall lsblk smartctl "
    "ha-manager hostnamectl ifreload ip journalctl ls lvs lxc-stop mkdir mv nano nc pct ping ps pvecm pvenode pvesm "
    "pkill test timeout "
    "iscsiadm mdadm multipath smartctl "
    "diff dkms mount proxmox-boot-tool pve-network-interface-pinning touch update-grub update-initramfs "
    "modprobe pvesr pvesh qm rm scp sleep ssh ssh-copy-id ssh-keygen systemctl uptime vzdump zfs zpool".split()
)
_UNMARKED = re.compile(
    rf"`|\bfab (?=[-a-z])|\bpvefleet (?:-|[a-z]+\.[a-z])|\b[Oo]n [\w.-]+: (?:{'|'.join(_PROGRAMS)})\b"
)
_NO_SINGLE_NODE = re.compile(r"\b[Oo]n (?:any node|each node|that node|the target|(?:this|your) workstation)\b")
_COMMAND_SEPARATORS = frozenset({";", "&&"})
_CODE = re.compile(r"\b[A-Z]{3}-[EWI]-\d{4}\b")
_CAPITALS = re.compile(r"(?<![/\w])(?<!pkill -)(?!UPID:[^:]+:[0-9A-F]{8}:)[A-Z]{2,}\b")
_ALLOWED_PLACEHOLDERS = frozenset({"IP", "MAIL", "TIME", REASON})
"""The values that only the operator knows: a future host's IP address, an email address, a time, a reason."""
_TASK = re.compile(rf"\b(?:{'|'.join(ns.collections)})\.[a-z][a-z-]*")
_FILES = frozenset({"hosts.toml", "replication.cfg"})


def last_command(finding: Finding) -> str:
    """Return the command line that the fix of *finding* ends in; empty if it does not end in a marked command."""
    return finding.commands[-1] if finding.commands and finding.fix.endswith(finding.commands[-1]) else ""


def fix_problem(finding: Finding) -> str:
    """Return what is wrong with the fix of *finding*, or an empty string.

    Every command must be marked (it is in ``commands``) and valid, and the fix must end in a command to paste.
    """
    for name in _TASK.findall(finding.fix):
        if name not in {*ns.task_names, *_FILES}:
            return f"there is no {name}"
    if missing := [command for command in finding.commands if command not in finding.fix]:
        return f"{missing[0]} is in commands, but not in the fix"
    for text, is_command in fix_parts(finding.advice):
        if not is_command and _UNMARKED.search(text):
            return f"a command is not marked in: {text}"
    if not finding.commands:
        return "there is no command"
    for step in finding.advice:
        if problem := _step_problem(step):
            return problem
    command = last_command(finding)
    if not command:
        return "the fix does not end in a command"
    placeholders = set(_CAPITALS.findall(_CODE.sub("", command))) - _ALLOWED_PLACEHOLDERS
    return f"{command}: {', '.join(placeholders)} is no real name" if placeholders else ""


def _step_problem(step: NextStep) -> str:
    """Return why the fields of *step* do not match its kind, or why its command cannot be run."""
    if step.kind is NextStepKind.PVEFLEET:
        return (
            _parse_problem(step.command) if step.command.startswith("fab ") else f"{step.command} does not run pvefleet"
        )
    if step.kind is not NextStepKind.NATIVE:
        return ""
    if step.node and step.node.strip("'") not in step.sentence:
        return f"the text does not name {step.node}: {step.sentence}"
    if not step.node and not _NO_SINGLE_NODE.search(step.sentence):
        return f"{step.command} has no node"
    return _native_command_problem(step.command)


def _parse_problem(command: str) -> str:
    """Return why pvefleet rejects a ``fab`` command line, or an empty string."""
    try:
        parse_command_line(shlex.split(command)[1:])
    except (ParseError, ValueError) as error:
        return f"{command}: {error}"
    return ""


def _native_command_problem(command: str) -> str:
    """Return a problem if a native command line names an unknown program or ends in a full stop."""
    tokens = shlex.shlex(command, posix=True, punctuation_chars=True)
    tokens.whitespace_split = True
    expects_program = True
    for token in tokens:
        if expects_program and token not in _PROGRAMS:
            return f"{command}: {token} is no program"
        expects_program = token in _COMMAND_SEPARATORS
    return f"{command} ends in a full stop" if re.search(r"\S\.$", command) else ""
