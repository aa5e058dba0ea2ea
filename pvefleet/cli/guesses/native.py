"""Translate a native command line, such as ``qm listsnapshot 100``, into the equivalent pvefleet command."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from itertools import takewhile

from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.task_call import TaskCall

_GUEST_COMMANDS = {
    "list": "guest.list",
    "status GUEST": "guest.list GUEST",
    "config GUEST": "snapshot.config GUEST current",
    "start GUEST": "guest.start GUEST",
    "stop GUEST": "guest.stop GUEST",
    "shutdown GUEST": "guest.shutdown GUEST",
    "reboot GUEST": "guest.reboot GUEST",
    "resume GUEST": "guest.resume GUEST",
    "unlock GUEST": "guest.unlock GUEST",
    "migrate GUEST NODE": "guest.migrate GUEST NODE",
    "listsnapshot GUEST": "snapshot.list GUEST",
    "snapshot GUEST NAME": "snapshot.create GUEST NAME",
    "delsnapshot GUEST NAME": "snapshot.delete GUEST NAME",
    "rollback GUEST NAME": "snapshot.rollback GUEST NAME",
}
EQUIVALENTS = {
    **{f"{program} {native}": own for program in ("qm", "pct") for native, own in _GUEST_COMMANDS.items()},
    "qm terminal GUEST": "guest.console GUEST",
    "pct console GUEST": "guest.console GUEST",
    "pct enter GUEST": "guest.console GUEST",
    "pct restore GUEST ARCHIVE": "guest.restore GUEST --archive ARCHIVE",
    "qmrestore ARCHIVE GUEST": "guest.restore GUEST --archive ARCHIVE",
    "pvecm status": "cluster.status",
    "pvecm nodes": "cluster.nodes",
    "pvecm create NAME": "cluster.create NAME NODE",
    "pvecm add MEMBER": "cluster.join NEW_NODE",
    "pvecm delnode NODE": "cluster.remove NODE",
    "pvecm expected VOTES": "cluster.expected VOTES",
    "pvecm updatecerts": "cluster.renew-certs",
    "pvecm qdevice setup HOST": "cluster.qdevice-setup HOST",
    "pvecm qdevice remove": "cluster.qdevice-remove",
    "corosync-quorumtool -s": "cluster.status",
    "corosync-cfgtool -s": "cluster.links",
    "corosync-cfgtool -n": "cluster.links",
    "ha-manager status": "ha.status",
    "ha-manager config": "ha.status",
    "ha-manager add GUEST": "ha.add GUEST",
    "ha-manager set GUEST": "ha.set GUEST",
    "ha-manager remove GUEST": "ha.remove GUEST",
    "ha-manager migrate GUEST NODE": "ha.migrate GUEST NODE",
    "ha-manager relocate GUEST NODE": "ha.relocate GUEST NODE",
    "ha-manager groupconfig": "ha.groups",
    "ha-manager groupadd NAME": "ha.add-group NAME",
    "ha-manager groupset NAME": "ha.set-group NAME",
    "ha-manager groupremove NAME": "ha.remove-group NAME",
    "ha-manager rules list": "ha.rules",
    "ha-manager rules config": "ha.rules",
    "ha-manager rules add TYPE NAME": "ha.add-rule NAME",
    "ha-manager rules set TYPE NAME": "ha.set-rule NAME",
    "ha-manager rules remove NAME": "ha.remove-rule NAME",
    "ha-manager crm-command node-maintenance enable NODE": "node.drain NODE",
    "ha-manager crm-command node-maintenance disable NODE": "node.undrain NODE",
    "pvesr status": "replication.status",
    "pvesr list": "replication.list",
    "pvesr create-local-job JOB NODE": "replication.create GUEST NODE",
    "pvesr schedule-now JOB": "replication.run JOB",
    "pvesr update JOB": "replication.update JOB",
    "pvesr enable JOB": "replication.enable JOB",
    "pvesr disable JOB": "replication.disable JOB",
    "pvesr delete JOB": "replication.delete JOB",
    "pvenode cert info": "cluster.certs",
    "pvesm status": "cluster.status --wide",
    "pveversion": "cluster.nodes",
    "pveupgrade": "node.update NODE",
    "journalctl": "cluster.logs",
    "ceph status": "cluster.check",
    "ceph health": "cluster.check",
    "ceph -s": "cluster.check",
    "pveceph status": "cluster.check",
    "zpool status": "cluster.check",
}
"""Words in capitals are arguments. An argument that was not typed stays in the hint as a placeholder."""

_PROGRAMS = {native.split()[0] for native in EQUIVALENTS} | {"pvesh", "pveum", "vzdump", "zfs", "systemctl"}


def native_hint(tokens: Sequence[str]) -> Fix:
    """Return the hint for a native command line, or no steps if *tokens* do not start with a native program."""
    if tokens[0] not in _PROGRAMS:
        return ()
    for native, own in EQUIVALENTS.items():
        words = [word for word in native.split() if not word.isupper()]
        if list(tokens[: len(words)]) == words:
            return _equivalent(own.split(), native.split()[len(words) :], tokens[len(words) :])
    command = TaskCall("cluster.exec NODE --", *tokens)
    return (pvefleet_step("to run the native command on a node", command),)


def _equivalent(own: Sequence[str], parameters: Sequence[str], typed: Sequence[str]) -> Fix:
    values = dict(zip(parameters, takewhile(lambda token: not token.startswith("-"), typed), strict=False))
    if "GUEST" in values:  # ha-manager names a guest vm:100 or ct:100.
        values["GUEST"] = values["GUEST"].rpartition(":")[2]
    command = TaskCall("", *(values.get(word, word) for word in own))
    if untranslated := typed[len(values) :]:
        return (
            pvefleet_step(f"without {shlex.join(untranslated)}, the equivalent command is", command),
            pvefleet_step("to list its options", TaskCall("help", own[0])),
        )
    return (pvefleet_step("the equivalent command is", command),)
