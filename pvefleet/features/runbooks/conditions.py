"""The conditions that a runbook can use. Each has checks for a printout, and a question or a shell test for a run."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import TypeVar

from pvefleet.core.findings.quorum import STARTALL_WORKER
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.facts.host.services import UNITS
from pvefleet.facts.storage.separate_storages import STATUS_COMMAND
from pvefleet.features.runbooks.checks import shell_test
from pvefleet.features.runbooks.filled import Check, Condition, NativeCommand
from pvefleet.features.runbooks.questions import with_outage_question
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue, VolumeValue
from pvefleet.model.ceph.health import HEALTHY_PG_STATES

_Value = TypeVar("_Value", NodeValue, GuestValue, JobValue, VolumeValue)
_Nodes = NodeValue | Iterable[NodeValue]
_Guests = GuestValue | Iterable[GuestValue]

_MEMBERS = "corosync-quorumtool -l"
_DATASETS = "zfs list -H -o name"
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

    @classmethod
    def returned_by(cls, function: Callable[..., Iterable[Condition]]) -> Callable[..., ConditionSet]:
        """Return a method of :class:`Conditions` as templates call it."""
        return lambda *arguments, **options: cls(tuple(function(*arguments, **options)))


@dataclass(frozen=True, slots=True)
class Conditions:
    """The condition functions of templates. Most accept one node or guest, or a list. *say* translates messages."""

    say: Callable[[str], str]

    def quorum(self, nodes: _Nodes) -> Iterator[Condition]:
        """Require that each node is quorate and that its /etc/pve is writable."""
        quorate, writable = (
            Check(_STATUS, (("Quorate: Yes",),)),
            Check("timeout 5 ls -l /etc/pve/local", (("lrwxr-xr-x",),)),
        )
        for node in _each(nodes):
            if node.standalone:
                yield self._on(node, _("/etc/pve is writable on {node}"), writable, ask=("writable",))
            else:
                yield self._on(node, _("{node} has quorum"), quorate, writable, ask=("quorum",))

    def no_quorum(self, nodes: _Nodes) -> Iterator[Condition]:
        """Require that corosync on each node reports no quorum."""
        for node in _each(nodes):
            yield self._on(node, _("{node} has no quorum"), Check(_STATUS, (("Quorate: No",),)), ask=("no_quorum",))

    def active(self, nodes: _Nodes, unit: str) -> Iterator[Condition]:
        """Require that the systemd *unit* is running on each node."""
        words, test = _("{unit} is running on {node}"), f"systemctl -q is-active {shlex.quote(unit)}"
        question = ("active", unit) if unit in UNITS else ()
        for node in _each(nodes):
            yield self._on(node, words, _unit_check(unit, "active"), test=test, ask=question, unit=unit)

    def inactive(self, nodes: _Nodes, unit: str) -> Iterator[Condition]:
        """Require that the systemd *unit* is not running on any of the nodes, nor queued for a start."""
        words, stopped = _("{unit} is not running on {node}"), _unit_check(unit, "inactive", "failed")
        for node in _each(nodes):
            if unit in UNITS:
                check = replace(stopped, command=f"systemctl show -p Job {unit} | grep Job=. || {stopped.command}")
                yield self._on(node, words, check, ask=("inactive", unit), unit=unit)
            else:
                yield self._on(node, words, stopped, test=f"! systemctl -q is-active {shlex.quote(unit)}", unit=unit)

    def linked(self, nodes: _Nodes) -> Iterator[Condition]:
        """Require that all corosync links of each node are connected. A standalone host has no links."""
        for node in _each(nodes):
            if node.standalone:
                yield from self.quorum(node)
            else:
                yield self._on(node, _("all corosync links of {node} are connected"), _LINKS, ask=("linked",))

    def member(self, nodes: _Nodes, by: NodeValue | None = None) -> Iterator[Condition]:
        """Require that each node is in the corosync membership of *by*, which defaults to the node's peer."""
        words = _("{node} is in the corosync membership of {by}")
        for node in _each(nodes):
            if node.standalone:
                yield from self.quorum(node)
            else:
                viewer, check = by or node.peer, Check(_MEMBERS, ((node.pve,),))
                yield self._on(viewer, words, check, ask=("member", node.pve), node=node, by=viewer)

    def gone(self, nodes: _Nodes, by: NodeValue | None = None) -> Iterator[Condition]:
        """Require that *by*, by default the node's peer, lists its members and that the node is not among them."""
        words = _("{node} is not in the corosync membership of {by}")
        for node in _each(nodes):
            viewer = by or node.peer
            check = Check(_MEMBERS, ((viewer.pve,),), (node.pve,))
            yield self._on(viewer, words, check, ask=("gone", node.pve), node=node, by=viewer)

    def runs(self, guests: _Guests, on: NodeValue | None = None) -> Iterator[Condition]:
        """Require that each guest is running on the node *on*, which defaults to the guest's own node."""
        guests_by_node = grouped((on or guest.node, guest) for guest in _each(guests))
        words = _("these guests are running on {node}: {guests}")
        for node, own in guests_by_node.items():
            yield self._on(node, words, *_running_checks(own), ask=("runs", *map(str, own)), guests=listed(own))

    def located(self, guests: _Guests, on: NodeValue) -> Iterator[Condition]:
        """Require that the node *on* owns the configuration of each guest."""
        for guest in _each(guests):
            check = Check(f"ls /etc/pve/local/{shlex.quote(guest.file)}")
            yield self._on(on, _("guest {guest} is on {node}"), check, ask=("located", guest.id), guest=guest)

    def any_located(self, guests: _Guests, on: NodeValue) -> Iterator[Condition]:
        """Require that the node *on* owns the configuration of at least one guest, according to its peer."""
        guests, words = _each(guests), _("one of these guests is on {node}: {guests}")
        check = Check(_list_configs(on), (tuple(f"{guest.id}.conf" for guest in guests),))
        question = ("any_located", on.pve, *map(str, guests))
        yield self._on(on.peer, words, check, ask=question, node=on, guests=listed(guests))

    def moved_off(self, guests: _Guests, node: NodeValue) -> Iterator[Condition]:
        """Require that *node* owns the configuration of none of the guests, according to its peer."""
        if guests := _each(guests):
            check = Check(_list_configs(node), lacks=tuple(f"{guest.id}.conf" for guest in guests))
            words, question = _("these guests have left {node}: {guests}"), ("moved_off", node.pve, *map(str, guests))
            yield self._on(node.peer, words, check, ask=question, node=node, guests=listed(guests))

    def replication_disabled(self, jobs: JobValue | Iterable[JobValue], by: NodeValue) -> Iterator[Condition]:
        """Require that *by* lists none of the replication jobs as enabled."""
        if ids := [job.id for job in _each(jobs)]:
            check = Check("pvesr list", (("JobID",),), tuple(f"{job} … yes" for job in ids))
            words = _("these replication jobs are disabled: {jobs}")
            yield self._on(by, words, check, ask=("replication_disabled", *ids), jobs=listed(ids))

    def failback_disabled(self, guests: _Guests, by: NodeValue) -> Iterator[Condition]:
        """Require that HA failback is off for each guest, or for its HA group, in the configuration on *by*."""
        groups: dict[str, list[str]] = {}
        for guest in _each(guests):
            if guest.ha_group:
                groups.setdefault(guest.ha_group, []).append(guest.sid)
            else:
                check = Check(_ha_section("resources", guest.id), (("failback 0",),))
                words = _("HA failback is off for guest {guest}")
                yield self._on(by, words, check, ask=("failback_disabled", guest.sid), guest=guest)
        for group, sids in groups.items():
            check = Check(_ha_section("groups", group), (("nofailback 1",),))
            words = _("HA failback is off for group {group}")
            yield self._on(by, words, check, ask=("failback_disabled", *sids), group=group)

    def no_volumes(self, guests: _Guests, on: NodeValue) -> Iterator[Condition]:
        """Require that the node *on* lists the parent datasets of the guests' ZFS volumes, but none of the volumes."""
        if guests := [guest for guest in _each(guests) if guest.datasets]:
            parents = dict.fromkeys((parent,) for guest in guests for parent in guest.parents)
            volumes = tuple(dataset for guest in guests for dataset in guest.datasets)
            words = _("replication cannot overwrite a volume of these guests on {node}: {guests}")
            yield self._on(on, words, Check(_DATASETS, tuple(parents), volumes), guests=listed(guests))

    def renamed(self, volumes: VolumeValue | Iterable[VolumeValue]) -> Iterator[Condition]:
        """Require that the node of each ZFS volume has that volume under a name with a prefix, such as ``old-``."""
        for volume in _each(volumes):
            check = Check(_DATASETS, ((f"{volume.parent}/…-{volume.name}",),))
            yield self._on(volume.node, _("{node} has a renamed {volume}"), check, volume=volume.name)

    def stopped_without_onboot(self, guests: _Guests) -> Iterator[Condition]:
        """Require that each guest is stopped, and does not start when its node boots."""
        for guest in _each(guests):
            command = f"{guest.cli} status {guest.id} && {guest.cli} config {guest.id}"
            check = Check(command, (("status: stopped",),), ("onboot: 1",))
            yield self._on(guest.node, _("guest {guest} is stopped on {node}, without `onboot`"), check, guest=guest)

    def no_outdated_start(self, node: NodeValue) -> Iterator[Condition]:
        """Require that no ``startall`` task on *node* waits to start a guest that the cluster has on another node."""
        own = "|".join(re.escape(guest.id) for guest in node.guests)
        onboot = "timeout 5 find /etc/pve/local/ -name '*.conf' -exec sed -sn '/^onboot: 1/F' {} +"
        outdated = f'echo "$files" | grep -vE {shlex.quote(f"^$|/({own})[.]conf$")}'
        # The task does not exist yet while its unit is queued.
        is_over = f"! pgrep -f {STARTALL_WORKER} && systemctl -q is-active pve-guests"
        test = f"{is_over} || {{ files=$({onboot}) && ! {outdated}; }}"
        words = _("no waiting task on {node} can start a guest twice (to end the task there: `{command}`)")
        # Without a guest list, the test fails for every guest that waits for a start.
        note = self.say(_("lists no guest that was recovered on another node or site (known on {node}: {guests})"))
        command = f"pgrep -f {STARTALL_WORKER} && grep -l '^onboot: 1' /etc/pve/local/*/*.conf"
        check = Check(command, note=note.format(node=node, guests=listed(node.guests) or "-"))
        yield self._on(node, words, check, test=test, command=f"pkill -f {STARTALL_WORKER}")

    def quorum_without(self, node: NodeValue) -> Iterator[Condition]:
        """Require that the other nodes keep quorum without *node*. A QDevice counts only with its current votes."""
        count = "/^Total votes:/ {total = $3} /^Quorum:/ {needed = $2} END {exit !(needed && total - lost >= needed)}"
        test = f"corosync-quorumtool -s | awk -v lost={node.votes} '{count}'"
        words = _("{peer} keeps quorum without {node}")
        note = self.say(_("`Total votes` must exceed `Quorum` by at least {votes}")).format(votes=node.votes)
        check, question = Check(_STATUS, note=note), ("quorum_without", node.pve)
        for peer in node.others or [node]:
            yield self._on(peer, words, check, test=test, ask=question, peer=peer, node=node)

    def no_boot_fault(self, node: NodeValue) -> Iterator[Condition]:
        """Require that *node* has none of the faults of its next boot that a short native command shows."""
        note = self.say(_("the newest `vmlinuz` has an `initrd.img` of the same version that is not empty"))
        initrd = Check("ls -lv /boot", note=note)
        yield self._on(node, _("the newest kernel of {node} is complete"), initrd, test=_NEWEST_INITRD)
        yield self._on(node, _("the boot menu of {node} is usable"), _ESPS)
        yield self._on(node, _("all required devices in /etc/fstab of {node} exist"), _FSTAB)
        yield self._on(node, _("{node} keeps its host name"), Check("cat /etc/hostname", ((node.pve,),)))
        yield self._on(node, _("the host name of {node} resolves to its own address"), _OWN_ADDRESS)
        yield self._on(node, _("{node} has no pending network change"), _PENDING_NETWORK)

    def ceph_without(self, node: NodeValue) -> Iterator[Condition]:
        """Require that Ceph allows the OSDs and the monitor of *node* to stop. These are separate conditions.

        A run looks for the node's daemons when it tests. A printout first confirms that a node still has none.
        """
        if node.monitors:
            words = _("Ceph confirms that the monitor of {node} can stop")
            check = Check(f"timeout 20 ceph mon ok-to-stop {shlex.join(node.monitors)}", (("quorum … preserved",),))
        else:
            words, check = _("{node} has no Ceph monitor that must keep running"), _no_ceph_file("store.db")
        yield self._on(node, words, check, test=_MONITORS_CAN_STOP)
        if node.osds:
            words, check = _("Ceph confirms that the OSDs of {node} can stop"), _OSDS_CAN_STOP_CHECK
        else:
            words, check = _("{node} has no Ceph OSD that must keep running"), _no_ceph_file("whoami")
        yield self._on(node, words, check, test=_OSDS_CAN_STOP)

    def ceph_quorum(self, node: _Nodes) -> Iterator[Condition]:
        """Require that the Ceph monitors answer each node, which they do only with quorum."""
        check = Check("timeout 20 ceph mon stat", (("leader … quorum",),))
        test = f"{check.command} | grep -q 'leader.*quorum'"
        return (self._on(host, _("the Ceph monitors have quorum"), check, test=test) for host in _each(node))

    def ceph_active(self, node: _Nodes) -> Iterator[Condition]:
        """Require that all placement groups serve all of their data, even if with too few replicas."""
        check = Check("timeout 20 ceph pg stat", (("active",),), _INACTIVE_PGS)
        test = _ceph_test(check, f"grep -w active | grep -qvwE {shlex.quote('|'.join(_INACTIVE_PGS))}")
        return (self._on(host, _("all Ceph placement groups are active"), check, test=test) for host in _each(node))

    def ceph_clean(self, node: _Nodes) -> Iterator[Condition]:
        """Require that all placement groups are active and clean. Only a manager answers, so no state is stale."""
        note = _("shows no state but `active+clean`, optionally with `+scrubbing`, `+deep`, `+snaptrim` or `+remapped`")
        check = Check("timeout 20 ceph pg stat", note=self.say(note))
        test = _ceph_test(check, f"grep -qE '^[0-9]+ pgs: ({_CLEAN_PGS}, )*{_CLEAN_PGS};'")
        for host in _each(node):
            yield self._on(host, _("all Ceph placement groups are active+clean"), check, test=test)

    def ceph_osds_up(self, node: _Nodes) -> Iterator[Condition]:
        """Require that all OSDs are up. An OSD that is down and out fails no health check, but counts here."""
        check = Check("timeout 20 ceph osd tree down", (("STATUS",),), ("down",))
        test = _ceph_test(check, "grep -cw down | grep -qx 0")
        return (self._on(host, _("all Ceph OSDs are up"), check, test=test) for host in _each(node))

    def storage_active(self, nodes: _Nodes, storage: str) -> Iterator[Condition]:
        """Require that *storage* is active or disabled on each node."""
        words, check = _("storage {storage} is active or disabled on {node}"), _storage_check(storage, "active")
        test = f"{_storage_status(storage)} | grep -qE ' (active|disabled) '"
        return (self._on(node, words, check, test=test, storage=storage) for node in _each(nodes))

    def storage_inactive(self, nodes: _Nodes, storage: str) -> Iterator[Condition]:
        """Require that none of the nodes reports *storage* as active."""
        words, check = _("storage {storage} is not active on {node}"), _storage_check(storage, "inactive")
        test = f"! {_storage_status(storage)} | grep -q ' active '"
        return (self._on(node, words, check, test=test, storage=storage) for node in _each(nodes))

    def _on(
        self, host: NodeValue, words: str, *checks: Check, test: str = "", ask: tuple[str, ...] = (), **names: object
    ) -> Condition:
        """Return a condition that is tested on *host*. By default, its test passes if all *checks* pass."""
        compiled = " && ".join(f"({shell_test(check)})" for check in checks) if checks[1:] else shell_test(checks[0])
        command = NativeCommand(host.name, host.pve, test or compiled)
        return Condition(self.say(words).format_map({"node": host, **names}), command, checks, ask)


def describes_outage(condition: Condition) -> bool:
    """Check whether *condition* is one of ``gone`` and ``no_quorum``."""
    return with_outage_question(condition).question[:1] in (("gone",), ("no_quorum",))


def _each(values: _Value | Iterable[_Value]) -> list[_Value]:
    return list(values) if isinstance(values, Iterable) else [values]


def _list_configs(node: NodeValue) -> str:
    return f"ls -R {shlex.quote(f'/etc/pve/nodes/{node.pve}')}"


def _ha_section(file: str, name: str) -> str:
    """Return the command that prints one section of an HA configuration file."""
    condition = f'$2 == "{name}"'
    return f"awk -v RS= {shlex.quote(condition)} /etc/pve/ha/{file}.cfg"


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


def _storage_check(storage: str, status: str) -> Check:
    return Check(
        f"pvesm status --storage {shlex.quote(storage)}", ((f"{storage} … {status}", f"{storage} … disabled"),)
    )


def _storage_status(storage: str) -> str:
    return f"{STATUS_COMMAND} | awk -v name={shlex.quote(storage)} '$1 == name'"


CONDITION_NAMES = tuple(name for name in vars(Conditions) if not name.startswith("_") and name != "say")
"""The names of the condition functions that templates can call."""
