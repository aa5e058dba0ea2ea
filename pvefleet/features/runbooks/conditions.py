"""The conditions that a runbook can use. Each has a shell test for a run, and the same as checks for a printout."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from pvefleet.core.findings.quorum import STARTALL_WORKER
from pvefleet.core.formatting import listed
from pvefleet.facts.storage.separate_storages import STATUS_COMMAND
from pvefleet.features.runbooks.checks import shell_test
from pvefleet.features.runbooks.filled import Check, Condition, NativeCommand
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue, VolumeValue
from pvefleet.model.ceph.health import HEALTHY_PG_STATES

_QUORATE = "corosync-quorumtool -s | grep -q '^Quorate: *Yes'"
_NOT_QUORATE = _QUORATE.replace("Yes", "No")
_MEMBERS = "corosync-quorumtool -l"
_DATASETS = "zfs list -H -o name"
_WRITABLE = "timeout 5 stat -c %A /etc/pve/local | grep -q ^lrw"
_OSDS_CAN_STOP = "cat /var/lib/ceph/osd/*/whoami 2>/dev/null | xargs -r timeout 20 ceph osd ok-to-stop"
# One call for each directory: Ceph exits 0 if any of the names is unknown, as that of a removed monitor is.
_MONITORS_CAN_STOP = "ls /var/lib/ceph/mon 2>/dev/null | cut -d - -f 2- | xargs -r -n 1 timeout 20 ceph mon ok-to-stop"
_OSDS_CAN_STOP_CHECK = Check(
    "timeout 20 ceph osd ok-to-stop $(cat /var/lib/ceph/osd/*/whoami)", (('"ok_to_stop":true',),)
)
_CLEAN_PGS = rf"[0-9]+ active\+clean(\+({'|'.join(sorted(HEALTHY_PG_STATES - {'active', 'clean'}))}))*"
_INACTIVE_PGS = ("stale", "down", "incomplete", "peered", "peering", "activating", "unknown", "unfound")
_STATUS = "corosync-quorumtool -s"
_LINKS = Check("corosync-cfgtool -s", (("connected",),), ("disconnected",))

_NEWEST_INITRD = "ls -v /boot/vmlinuz-* | sed -n '$s/vmlinuz/initrd.img/p' | xargs -r test -s"
_ESPS = Check(
    "proxmox-boot-tool status", (("is configured with", "proxmox-boot-uuids does not exist"),), ("versions: )",)
)
_FSTAB = Check(
    "findmnt --verify -t noswap -O nonofail,nonoauto,no_netdev,nox-systemd.automount",
    (("Success", "parse error", "parse errors"),),
    ("unreachable … source",),
)
_OWN_ADDRESS = Check('getent ahosts "$(cat /etc/hostname)"', (("STREAM",),), ("127.0.0.1", "127.0.1.1"))
_PENDING_NETWORK = Check("find /etc -xdev -path /etc/network/interfaces.new", is_silent=True)


def _(text: str) -> str:
    """Mark a text for translation."""
    return text


@dataclass(frozen=True, slots=True)
class ConditionSet:
    """The value of an expression that names conditions. They are tested when the run reaches the step."""

    conditions: tuple[Condition, ...]


@dataclass(frozen=True, slots=True)
class Conditions:
    """The condition functions of templates. Most accept one node or guest, or a list. *say* translates messages."""

    say: Callable[[str], str]

    def quorum(self, nodes: NodeValue | Iterable[NodeValue]) -> ConditionSet:
        """Require that each node is quorate and that its /etc/pve is writable."""
        nodes, writable = list(_as_nodes(nodes)), Check("timeout 5 ls -l /etc/pve/local", (("lrwxr-xr-x",),))
        if any(node.standalone for node in nodes):
            return self._for_each_node(nodes, _("/etc/pve is writable on {node}"), _WRITABLE, writable)
        checks = Check(_STATUS, (("Quorate: Yes",),)), writable
        return self._for_each_node(nodes, _("{node} has quorum"), f"{_QUORATE} && {_WRITABLE}", *checks)

    def no_quorum(self, nodes: NodeValue | Iterable[NodeValue]) -> ConditionSet:
        """Require that corosync on each node reports no quorum."""
        return self._for_each_node(nodes, _("{node} has no quorum"), _NOT_QUORATE, Check(_STATUS, (("Quorate: No",),)))

    def active(self, nodes: NodeValue | Iterable[NodeValue], unit: str) -> ConditionSet:
        """Require that the systemd *unit* is active on each node."""
        test = f"systemctl -q is-active {shlex.quote(unit)}"
        return self._for_each_node(
            nodes, _("{unit} is running on {node}"), test, _unit_check(unit, "active"), unit=unit
        )

    def inactive(self, nodes: NodeValue | Iterable[NodeValue], unit: str) -> ConditionSet:
        """Require that the systemd *unit* is not active on any of the nodes."""
        test = f"! systemctl -q is-active {shlex.quote(unit)}"
        return self._for_each_node(
            nodes, _("{unit} is not running on {node}"), test, _unit_check(unit, "inactive", "failed"), unit=unit
        )

    def linked(self, nodes: NodeValue | Iterable[NodeValue]) -> ConditionSet:
        """Require that all corosync links of each node are connected. A standalone host has no links."""
        nodes = list(_as_nodes(nodes))
        if any(node.standalone for node in nodes):
            return self.quorum(nodes)
        test = "corosync-cfgtool -s | grep -q connected && ! corosync-cfgtool -s | grep -q disconnected"
        return self._for_each_node(nodes, _("all corosync links of {node} are connected"), test, _LINKS)

    def member(self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None = None) -> ConditionSet:
        """Require that each node is in the corosync membership of *by*, which defaults to the node's peer."""
        nodes = list(_as_nodes(nodes))
        if any(node.standalone for node in nodes):
            return self.quorum(nodes)
        return self._membership(nodes, by, _("{node} is in the corosync membership of {by}"), is_member=True)

    def gone(self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None = None) -> ConditionSet:
        """Require that *by*, by default the node's peer, lists its members and that the node is not among them."""
        return self._membership(nodes, by, _("{node} is not in the corosync membership of {by}"), is_member=False)

    def runs(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue | None = None) -> ConditionSet:
        """Require that each guest is running on the node *on*, which defaults to the guest's own node."""
        guests_by_node: dict[NodeValue, list[GuestValue]] = {}
        for guest in _as_guests(guests):
            guests_by_node.setdefault(on or guest.node, []).append(guest)
        template = self.say(_("these guests are running on {node}: {guests}"))
        return ConditionSet(
            tuple(
                Condition(
                    template.format(node=node, guests=listed(node_guests)),
                    _command_on(node, " && ".join(_running_tests(node_guests))),
                    tuple(_running_checks(node_guests)),
                )
                for node, node_guests in guests_by_node.items()
            )
        )

    def located(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue) -> ConditionSet:
        """Require that the node *on* owns the configuration of each guest."""
        template = self.say(_("guest {guest} is on {node}"))
        return ConditionSet(
            tuple(
                Condition(
                    template.format(guest=guest, node=on),
                    _command_on(on, f"test -e /etc/pve/local/{shlex.quote(guest.file)}"),
                    (Check(f"ls /etc/pve/local/{shlex.quote(guest.file)}"),),
                )
                for guest in _as_guests(guests)
            )
        )

    def any_located(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue) -> ConditionSet:
        """Require that the node *on* owns the configuration of at least one guest, according to its peer."""
        guests = _as_guests(guests)
        check = Check(_list_configs(on), (tuple(f"{guest.id}.conf" for guest in guests),))
        words = self.say(_("one of these guests is on {node}: {guests}")).format(node=on, guests=listed(guests))
        test = f"{check.command} >/dev/null || exit 125; {shell_test(check)}" if guests else "false"
        return ConditionSet((Condition(words, _command_on(on.peer, test), (check,)),))

    def moved_off(self, guests: GuestValue | Iterable[GuestValue], node: NodeValue) -> ConditionSet:
        """Require that *node* owns the configuration of none of the guests, according to its peer."""
        guests = _as_guests(guests)
        files = tuple(f"{guest.id}.conf" for guest in guests)
        check = Check(_list_configs(node), lacks=files)
        words = self.say(_("these guests have left {node}: {guests}")).format(node=node, guests=listed(guests))
        return ConditionSet((_checked(words, node.peer, check),) if guests else ())

    def replication_disabled(self, jobs: JobValue | Iterable[JobValue], by: NodeValue) -> ConditionSet:
        """Require that *by* lists none of the replication jobs as enabled."""
        ids = [job.id for job in ([jobs] if isinstance(jobs, JobValue) else jobs)]
        check = Check("pvesr list", (("JobID",),), tuple(f"{job} … yes" for job in ids))
        words = self.say(_("these replication jobs are disabled: {jobs}")).format(jobs=listed(ids))
        return ConditionSet((_checked(words, by, check),) if ids else ())

    def failback_disabled(self, guests: GuestValue | Iterable[GuestValue], by: NodeValue) -> ConditionSet:
        """Require that HA failback is off for each guest, or for its HA group, in the configuration on *by*."""
        conditions = []
        for guest in _as_guests(guests):
            if guest.ha_group:
                words = self.say(_("HA failback is off for group {group}")).format(group=guest.ha_group)
                check = Check(_ha_section("groups", f"group: {guest.ha_group}"), (("nofailback 1",),))
            else:
                words = self.say(_("HA failback is off for guest {guest}")).format(guest=guest)
                check = Check(_ha_section("resources", guest.sid.replace(":", ": ")), (("failback 0",),))
            conditions.append(_checked(words, by, check))
        return ConditionSet(tuple(dict.fromkeys(conditions)))

    def no_volumes(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue) -> ConditionSet:
        """Require that the node *on* lists the parent datasets of the guests' ZFS volumes, but none of the volumes."""
        guests = [guest for guest in _as_guests(guests) if guest.datasets]
        parents = dict.fromkeys((parent,) for guest in guests for parent in guest.parents)
        volumes = tuple(dataset for guest in guests for dataset in guest.datasets)
        check = Check(_DATASETS, tuple(parents), volumes)
        template = self.say(_("replication cannot overwrite a volume of these guests on {node}: {guests}"))
        words = template.format(node=on, guests=listed(guests))
        return ConditionSet((_checked(words, on, check),) if guests else ())

    def renamed(self, volumes: VolumeValue | Iterable[VolumeValue]) -> ConditionSet:
        """Require that the node of each ZFS volume has that volume under a name with a prefix, such as ``old-``."""
        template = self.say(_("{node} has a renamed {volume}"))
        return ConditionSet(
            tuple(
                _checked(
                    template.format(node=volume.node, volume=volume.name),
                    volume.node,
                    Check(_DATASETS, ((f"{volume.parent}/…-{volume.name}",),)),
                )
                for volume in ([volumes] if isinstance(volumes, VolumeValue) else volumes)
            )
        )

    def stopped_without_onboot(self, guests: GuestValue | Iterable[GuestValue]) -> ConditionSet:
        """Require that each guest is stopped, and does not start when its node boots."""
        conditions = []
        for guest in _as_guests(guests):
            words = self.say(_("guest {guest} is stopped on {node}, without `onboot`"))
            command = f"{guest.cli} status {guest.id} && {guest.cli} config {guest.id}"
            check = Check(command, (("status: stopped",),), ("onboot: 1",))
            conditions.append(_checked(words.format(guest=guest, node=guest.node), guest.node, check))
        return ConditionSet(tuple(conditions))

    def no_outdated_start(self, node: NodeValue) -> ConditionSet:
        """Require that no ``startall`` task on *node* waits to start a guest that the cluster has on another node."""
        own = "|".join(re.escape(guest.id) for guest in node.guests)
        onboot = "timeout 5 find /etc/pve/local/ -name '*.conf' -exec sed -sn '/^onboot: 1/F' {} +"
        outdated = f'echo "$files" | grep -vE {shlex.quote(f"^$|/({own})[.]conf$")}'
        test = f"! pgrep -f {STARTALL_WORKER} || {{ files=$({onboot}) && ! {outdated}; }}"
        words = _("no waiting task on {node} can start a guest twice (to end the task there: `{command}`)")
        # Without a guest list, the test fails for every guest that waits for a start.
        note = self.say(_("lists no guest that was recovered on another node or site (known on {node}: {guests})"))
        command = f"pgrep -f {STARTALL_WORKER} && grep -l '^onboot: 1' /etc/pve/local/*/*.conf"
        check = Check(command, note=note.format(node=node, guests=listed(node.guests) or "-"))
        return self._for_each_node(node, words, test, check, command=f"pkill -f {STARTALL_WORKER}")

    def quorum_without(self, node: NodeValue) -> ConditionSet:
        """Require that the other nodes keep quorum without *node*. A QDevice counts only with its current votes."""
        count = "/^Total votes:/ {total = $3} /^Quorum:/ {needed = $2} END {exit !(needed && total - lost >= needed)}"
        test = f"corosync-quorumtool -s | awk -v lost={node.votes} '{count}'"
        template = self.say(_("{peer} keeps quorum without {node}"))
        note = self.say(_("`Total votes` must exceed `Quorum` by at least {votes}")).format(votes=node.votes)
        return ConditionSet(
            tuple(
                Condition(template.format(peer=peer, node=node), _command_on(peer, test), (Check(_STATUS, note=note),))
                for peer in node.others or [node]
            )
        )

    def no_boot_fault(self, node: NodeValue) -> ConditionSet:
        """Require that *node* has none of the faults of its next boot that a short native command shows."""
        note = self.say(_("the newest `vmlinuz` has an `initrd.img` of the same version that is not empty"))
        initrd = Check("ls -lv /boot", note=note)
        checks = (
            (_("the boot menu of {node} is usable"), _ESPS),
            (_("all required devices in /etc/fstab of {node} exist"), _FSTAB),
            (_("{node} keeps its host name"), Check("cat /etc/hostname", ((node.pve,),))),
            (_("the host name of {node} resolves to its own address"), _OWN_ADDRESS),
            (_("{node} has no pending network change"), _PENDING_NETWORK),
        )
        conditions = self._for_each_node(
            node, _("the newest kernel of {node} is complete"), _NEWEST_INITRD, initrd
        ).conditions
        for message, check in checks:
            conditions += self._for_each_node(node, message, shell_test(check), check).conditions
        return ConditionSet(conditions)

    def ceph_without(self, node: NodeValue) -> ConditionSet:
        """Require that Ceph allows the OSDs and the monitor of *node* to stop. These are separate conditions.

        A run looks for the node's daemons when it tests. A printout first confirms that a node still has none.
        """
        if node.monitors:
            ask = f"timeout 20 ceph mon ok-to-stop {shlex.join(node.monitors)}"
            words, check = (
                _("Ceph confirms that the monitor of {node} can stop"),
                Check(ask, (("quorum … preserved",),)),
            )
        else:
            words, check = _("{node} has no Ceph monitor that must keep running"), _no_ceph_file("store.db")
        monitors = self._for_each_node(node, words, _MONITORS_CAN_STOP, check)
        if node.osds:
            words, check = _("Ceph confirms that the OSDs of {node} can stop"), _OSDS_CAN_STOP_CHECK
        else:
            words, check = _("{node} has no Ceph OSD that must keep running"), _no_ceph_file("whoami")
        return ConditionSet(monitors.conditions + self._for_each_node(node, words, _OSDS_CAN_STOP, check).conditions)

    def ceph_quorum(self, node: NodeValue) -> ConditionSet:
        """Require that the Ceph monitors answer *node*, which they do only with quorum."""
        check = Check("timeout 20 ceph mon stat", (("leader … quorum",),))
        test = f"{check.command} | grep -q 'leader.*quorum'"
        return self._for_each_node(node, _("the Ceph monitors have quorum"), test, check)

    def ceph_active(self, node: NodeValue) -> ConditionSet:
        """Require that all placement groups serve all of their data, even if with too few replicas."""
        check = Check("timeout 20 ceph pg stat", (("active",),), _INACTIVE_PGS)
        test = _ceph_test(check, f"grep -w active | grep -qvwE {shlex.quote('|'.join(_INACTIVE_PGS))}")
        return self._for_each_node(node, _("all Ceph placement groups are active"), test, check)

    def ceph_clean(self, node: NodeValue) -> ConditionSet:
        """Require that all placement groups are active and clean. Only a manager answers, so no state is stale."""
        note = _("shows no state but `active+clean`, optionally with `+scrubbing`, `+deep`, `+snaptrim` or `+remapped`")
        check = Check("timeout 20 ceph pg stat", note=self.say(note))
        test = _ceph_test(check, f"grep -qE '^[0-9]+ pgs: ({_CLEAN_PGS}, )*{_CLEAN_PGS};'")
        return self._for_each_node(node, _("all Ceph placement groups are active+clean"), test, check)

    def ceph_osds_up(self, node: NodeValue) -> ConditionSet:
        """Require that all OSDs are up. An OSD that is down and out fails no health check, but counts here."""
        check = Check("timeout 20 ceph osd tree down", (("STATUS",),), ("down",))
        test = _ceph_test(check, "grep -cw down | grep -qx 0")
        return self._for_each_node(node, _("all Ceph OSDs are up"), test, check)

    def storage_active(self, nodes: NodeValue | Iterable[NodeValue], storage: str) -> ConditionSet:
        """Require that *storage* is active or disabled on each node."""
        test = f"{_storage_status(storage)} | grep -qE ' (active|disabled) '"
        check = Check(
            f"pvesm status --storage {shlex.quote(storage)}", ((f"{storage} … active", f"{storage} … disabled"),)
        )
        return self._for_each_node(
            nodes, _("storage {storage} is active or disabled on {node}"), test, check, storage=storage
        )

    def storage_inactive(self, nodes: NodeValue | Iterable[NodeValue], storage: str) -> ConditionSet:
        """Require that none of the nodes reports *storage* as active."""
        test = f"! {_storage_status(storage)} | grep -q ' active '"
        check = Check(
            f"pvesm status --storage {shlex.quote(storage)}", ((f"{storage} … inactive", f"{storage} … disabled"),)
        )
        return self._for_each_node(nodes, _("storage {storage} is not active on {node}"), test, check, storage=storage)

    def _for_each_node(
        self, nodes: NodeValue | Iterable[NodeValue], message: str, test: str, *checks: Check, **names: str
    ) -> ConditionSet:
        template = self.say(message)
        return ConditionSet(
            tuple(
                Condition(template.format(node=node, **names), _command_on(node, test), checks)
                for node in _as_nodes(nodes)
            )
        )

    def _membership(
        self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None, message: str, *, is_member: bool
    ) -> ConditionSet:
        conditions = []
        for node in _as_nodes(nodes):
            viewer = by or node.peer
            if is_member:
                line, check = _membership_test(node), Check(_MEMBERS, ((node.pve,),))
            else:
                line = f"{_membership_test(viewer)} && ! {_membership_test(node)}"
                check = Check(_MEMBERS, ((viewer.pve,),), (node.pve,))
            words = self.say(message).format(node=node, by=viewer)
            conditions.append(Condition(words, _command_on(viewer, line), (check,)))
        return ConditionSet(tuple(conditions))


def describes_outage(condition: Condition) -> bool:
    """Check whether *condition* is one of ``gone`` and ``no_quorum``. A journal stores only its test."""
    line = condition.test.line
    return line == _NOT_QUORATE or (line.startswith(_MEMBERS) and f" && ! {_MEMBERS} " in line)


def unknown_without_corosync(condition: Condition) -> Condition:
    """Return *condition* with a test that takes no answer from corosync as unknown, not as the end of an outage."""
    if not describes_outage(condition):
        return condition
    answers = f"{_STATUS} | grep -q ^Quorate: || {{ echo corosync does not respond >&2; exit 125; }}"
    return replace(condition, test=replace(condition.test, line=f"{answers}; {condition.test.line}"))


def _as_guests(guests: GuestValue | Iterable[GuestValue]) -> list[GuestValue]:
    return [guests] if isinstance(guests, GuestValue) else list(guests)


def _checked(words: str, node: NodeValue, check: Check) -> Condition:
    return Condition(words, _command_on(node, shell_test(check)), (check,))


def _list_configs(node: NodeValue) -> str:
    return f"ls -R {shlex.quote(f'/etc/pve/nodes/{node.pve}')}"


def _ha_section(file: str, header: str) -> str:
    """Return the command that prints one section of an HA configuration file."""
    return f"sed -n {shlex.quote(f'/^{header}$/,/^$/p')} /etc/pve/ha/{file}.cfg"


def _as_nodes(nodes: NodeValue | Iterable[NodeValue]) -> Iterable[NodeValue]:
    return [nodes] if isinstance(nodes, NodeValue) else nodes


def _command_on(node: NodeValue, line: str) -> NativeCommand:
    return NativeCommand(node.name, node.pve, line)


def _unit_check(unit: str, *states: str) -> Check:
    return Check(f"systemctl is-active {shlex.quote(unit)}", (states,))


def _ceph_test(check: Check, matcher: str) -> str:
    """Return a test that pipes the output of *check* into *matcher*. Without an answer, the result is unknown."""
    return f'out=$({check.command}) || {{ echo Ceph did not respond >&2; exit 125; }}; echo "$out" | {matcher}'


def _no_ceph_file(name: str) -> Check:
    return Check(f"find /var/lib/ceph -name {name}", is_silent=True)


def _running_checks(guests: Iterable[GuestValue]) -> Iterable[Check]:
    for program in ("qm", "pct"):
        if lines := tuple((f"{guest.id} … running",) for guest in guests if guest.cli == program):
            yield Check(f"{program} list", lines)


def _storage_status(storage: str) -> str:
    return f"{STATUS_COMMAND} | awk -v name={shlex.quote(storage)} '$1 == name'"


def _membership_test(node: NodeValue) -> str:
    return f"{_MEMBERS} | grep -qE {shlex.quote(f' {node.pve}( |$)')}"


def _running_tests(guests: Iterable[GuestValue]) -> Iterable[str]:
    """Yield one test for all VMs and one for all containers, because each qm or pct call takes almost a second."""
    for program in ("qm", "pct"):
        vmids = [re.escape(guest.id) for guest in guests if guest.cli == program]
        if len(vmids) == 1:
            yield f"{program} status {vmids[0]} | grep -q running"
        elif vmids:
            yield f"{program} list | grep -cE '^ *({'|'.join(vmids)}) (.* )?running ' | grep -qx {len(vmids)}"


CONDITION_NAMES = tuple(name for name in vars(Conditions) if not name.startswith("_") and name != "say")
"""The names of the condition functions that templates can call."""
